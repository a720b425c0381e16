//! The functions of [`Reader`], and what their results claim.

use std::fmt::Debug;

use super::stories::PRIMARIES;
use super::*;
use crate::layout::HintKind;

/// The claims of one result, by subject. Claims about different subjects may hold at different moments.
#[derive(Default)]
pub(super) struct Claims(BTreeMap<String, Claim>);

#[derive(Debug)]
struct Claim {
    content: String,
    /// The content is complete up to this floor. A lower floor claims less.
    floor: HybridTime,
    /// The content is complete. Without trust a result claims nothing but that the virtual node was distrusted.
    is_trusted: bool,
}

impl Claims {
    fn of(content: impl Debug) -> Self {
        Self::default().and("all", content)
    }

    fn and(self, subject: impl Debug, content: impl Debug) -> Self {
        self.and_under((HybridTime::ZERO, true), subject, content)
    }

    fn and_under(
        mut self,
        (floor, is_trusted): (HybridTime, bool),
        subject: impl Debug,
        content: impl Debug,
    ) -> Self {
        let claim = Claim { content: format!("{content:?}"), floor, is_trusted };
        self.0.insert(format!("{subject:?}"), claim);
        self
    }

    /// The first claim that none of these results confirms.
    pub(super) fn never_true(&self, moments: &[Self]) -> Option<String> {
        let is_confirmed = |subject: &String, claim: &Claim| {
            moments.iter().map(|moment| &moment.0[subject]).any(|truth| match claim.is_trusted {
                true => {
                    truth.is_trusted && claim.content == truth.content && claim.floor <= truth.floor
                }
                false => !truth.is_trusted,
            })
        };
        let found = self.0.iter().find(|(subject, claim)| !is_confirmed(subject, claim));
        found.map(|(subject, claim)| format!("{subject}: {claim:?}"))
    }
}

/// A call of a reader's function. Its claims have the same subjects in every result.
pub(super) struct Function {
    pub(super) name: &'static str,
    pub(super) call: fn(&Reader) -> Claims,
}

pub(super) static FUNCTIONS: [Function; 20] = [
    Function {
        name: "empty_vnodes",
        call: |reader| {
            let is_empty = reader.empty_vnodes(TableId(1), N, 0..1).len() == 1;
            Claims::default().and_under((HybridTime::ZERO, is_empty), "is empty", is_empty)
        },
    },
    Function { name: "read", call: |reader| read(reader, 0, Reader::read) },
    Function { name: "read of the second key", call: |reader| read(reader, 1, Reader::read) },
    Function {
        name: "read_with_values",
        call: |reader| read(reader, 0, |reader, key| brief(&reader.read_with_values(key))),
    },
    Function {
        name: "read_portion",
        call: |reader| {
            let portion = Portion { bytes_max: 1, ..Portion::ALL };
            read(reader, 0, |reader, key| brief(&reader.read_portion(key, portion)))
        },
    },
    Function {
        name: "read_in_memory",
        call: |reader| {
            read(reader, 0, |reader, key| {
                let read = reader.read_in_memory(key, Some(Portion::ALL));
                brief(&read.unwrap_or_else(|| reader.read_with_values(key)))
            })
        },
    },
    Function { name: "page", call: |reader| page(reader, false) },
    Function { name: "page with values", call: |reader| page(reader, true) },
    Function { name: "survey", call: survey },
    Function { name: "reconcile", call: reconcile },
    Function { name: "gather_keys", call: gather_keys },
    Function { name: "scrub", call: scrub },
    Function {
        name: "read_stand_ins",
        call: |reader| {
            Claims::of(brief(&reader.read_stand_ins(&near(0), &PRIMARIES, ConflictPolicy::Latest)))
        },
    },
    Function {
        name: "gather_stand_ins",
        call: |reader| Claims::of(reader.gather_stand_ins(PRIMARIES[0], &[near(0), near(1)], 999)),
    },
    Function {
        name: "hints",
        call: |reader| {
            Claims::of(reader.hints(HintKind::StandIn, PRIMARIES[0], HybridTime::ZERO, 9))
        },
    },
    Function { name: "count_hints", call: count_hints },
    Function { name: "figures", call: figures },
    Function { name: "take_loss", call: |reader| Claims::of(reader.take_loss()) },
    Function {
        name: "distrusted, durable_sequence and floor",
        call: |reader| {
            let claims = Claims::of(reader.distrusted()).and("floor", reader.floor(VNODE));
            // The log is durable before the rest of its batch is visible, so only the access is tried.
            claims.and("durable", reader.durable_sequence() > 0)
        },
    },
    Function {
        name: "prefetch and set_coordinators_max",
        call: |reader| {
            reader.prefetch([near(0), near(1)].iter());
            reader.set_coordinators_max(3);
            Claims::default()
        },
    },
];

/// A result with the dots of its values in place of their bytes.
fn brief(read: &ReadResult) -> (Found, Vec<Dot>) {
    (read.found.clone(), dots(&read.values))
}

fn dots(values: &[OutOfLineValue]) -> Vec<Dot> {
    values.iter().map(|value| value.dot).collect()
}

/// Reads as the core does: the floor first.
fn read<T: Debug>(reader: &Reader, number: u64, read: impl Fn(&Reader, &StoredKey) -> T) -> Claims {
    let floor = reader.floor_at(near(number).bytes());
    Claims::default().and_under((floor, true), number, read(reader, &near(number)))
}

fn page(reader: &Reader, with_values: bool) -> Claims {
    let Range { from, to, .. } = whole_vnode();
    let floor = reader.floor_at(&from);
    let page = reader.page(
        TableId(1),
        PageRange::ascending(&from, to.as_deref()),
        9,
        1 << 20,
        with_values,
    );
    (0..2).fold(Claims::default(), |claims, number| {
        let of_key = page.as_ref().map(|(rows, _)| {
            let row = rows.iter().find(|row| row.key == near(number));
            row.map_or((absent(), Vec::new()), |row| brief(&row.read))
        });
        claims.and_under((floor, true), number, of_key)
    })
}

fn survey(reader: &Reader) -> Claims {
    let Survey { items, unknown, floor, is_trusted, .. } = reader.survey(&whole_vnode(), 9);
    (0..2).fold(Claims::default(), |claims, number| {
        let digest = items.iter().find(|(key, _)| *key == near(number)).map(|(_, digest)| digest);
        let is_unknown = unknown.hides_keys || unknown.keys.contains(&near(number));
        claims.and_under((floor, is_trusted), number, (digest, is_unknown))
    })
}

/// Compares with a peer that has the second key as it is after a refill.
fn reconcile(reader: &Reader) -> Claims {
    let theirs = digest::item_digest(&near(1), &set(&near(1), 2, "short"), HybridTime::ZERO);
    let Reconciliation { rows, unmatched, unknown, floor, is_trusted, .. } =
        reader.reconcile(&whole_vnode(), &[theirs], 9, 1 << 20);
    let claims = Claims::default().and_under((floor, is_trusted), "unmatched", unmatched);
    (0..2).fold(claims, |claims, number| {
        let is_unknown = unknown.hides_keys || unknown.keys.contains(&near(number));
        claims.and_under((floor, is_trusted), number, (row_of(&rows, number), is_unknown))
    })
}

fn gather_keys(reader: &Reader) -> Claims {
    let (count, rows, _) = reader.gather_keys(&[near(0), near(1)], 1 << 20);
    Claims::of(count).and(0, row_of(&rows, 0)).and(1, row_of(&rows, 1))
}

fn row_of(rows: &[Row], number: u64) -> Option<(&Bytes, Vec<Dot>)> {
    rows.iter().find(|row| row.key == near(number)).map(|row| (&row.set, dots(&row.values)))
}

fn scrub(reader: &Reader) -> Claims {
    let step = ScrubStep {
        listed: Default::default(),
        from: Bytes::new(),
        entries_max: 99,
        bytes_max: 1 << 20,
        unwanted: all_but(&[TableId(1)], &[]),
    };
    let Scrubbed { damaged, hidden, dropped, strays, .. } = reader.scrub(&step);
    Claims::of((dropped, hidden.map(|leaves| leaves.start)))
        .and("damaged", damaged)
        .and("strays", strays)
}

fn count_hints(reader: &Reader) -> Claims {
    let counted = reader.count_hints();
    HintKind::ALL.into_iter().fold(Claims::of(counted.hides_stand_ins), |claims, kind| {
        let of_kind = counted.waiting.iter().filter(|((of, _), _)| *of == kind);
        claims.and(kind, of_kind.collect::<Vec<_>>())
    })
}

fn figures(reader: &Reader) -> Claims {
    let figures = reader.figures();
    Claims::of(figures.tables)
        .and("sequence", figures.sequence)
        .and("distrusted", figures.distrusted)
        .and("for others", figures.stand_in_bytes)
}
