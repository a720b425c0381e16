//! What the planner requires of the future owners of one group's seats, and how it compares choices.
//!
//! Members are indexes into [`Group::staying`], and seats are numbered within the group.

use std::collections::BTreeSet;

use super::draft::Draft;
use super::groups::Group;
use super::rack_order::has_cycle;
use super::racks::Racks;

/// The rules for the rows of one group.
pub(super) struct Rules<'a> {
    pub(super) racks: Racks<'a>,
    /// The numbers of first seats that must be even over the racks, ascending: each N in use, and the whole row.
    pub(super) widths: Vec<usize>,
    /// For each number of seats their weight if they are even.
    least: Vec<usize>,
    /// For each virtual node and seat the present owner; `None` if it is to leave, or if the seat is new.
    pub(super) present: Vec<Vec<Option<u16>>>,
    /// For each virtual node and seat the rack out of which data would move; `None` if no table uses the seat, if it is new,
    /// or if no member stays in this rack.
    sources: Vec<Vec<Option<usize>>>,
}

/// How even a row is over the racks. Less is better, and smaller widths have priority.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Unevenness {
    /// The weight for each of [`Rules::widths`].
    pub(super) required: Vec<usize>,
    /// The weight for every width. No seat moves for the other widths, but tables that are created later may use them.
    pub(super) all: Vec<usize>,
}

impl<'a> Rules<'a> {
    /// The rules for the first `width` seats of a group, which has at least as many members that stay.
    pub(super) fn new(draft: &Draft, group: &'a Group, width: usize) -> Self {
        let racks = Racks::of(group.staying.iter());
        let used = group.seats_used();
        let (mut present, mut sources) = (Vec::new(), Vec::new());
        for row in &draft.record.owners {
            let owners = || group.seats(row).map(|seat| row[usize::from(seat)]);
            let mut staying: Vec<_> = owners().map(|owner| group.index_of(owner)).collect();
            let rack = |owner: u16| racks.rack_in(&draft.record.members[usize::from(owner)].zone);
            let mut of_row: Vec<_> = owners().take(used).map(rack).collect();
            staying.resize(width, None);
            of_row.resize(width, None);
            present.push(staying);
            sources.push(of_row);
        }
        let narrower = group.replications.iter().copied().filter(|it| (2..width).contains(it));
        let widths = narrower.chain([width]).collect();
        Self { least: racks.least_weights(width), racks, widths, present, sources }
    }

    /// Number of seats in a row.
    pub(super) fn width(&self) -> usize {
        self.least.len() - 1
    }

    /// Whether the order of the owners matters. In a single rack, and with a rack for each seat, an even row is even in any
    /// order.
    pub(super) fn is_order_relevant(&self) -> bool {
        (2..self.width()).contains(&self.racks.count())
    }

    /// Whether a plan may lead to this row. Plans of earlier releases make only whole rows even, and the planner lets narrower
    /// widths have priority over the whole row. So only a row without such widths must be even.
    pub(super) fn accepts(&self, row: &[u16]) -> bool {
        (self.is_order_relevant() && self.widths.len() > 1) || self.uneven_width(row).is_none()
    }

    pub(super) fn unevenness(&self, row: &[impl Copy + Into<Option<u16>>]) -> Unevenness {
        let all = self.racks.weights(row);
        Unevenness { required: self.widths.iter().map(|width| all[*width]).collect(), all }
    }

    /// Whether these weights for the first of [`Rules::widths`] are those of even seats.
    pub(super) fn is_least(&self, weights: &[usize]) -> bool {
        weights.iter().zip(&self.widths).all(|(weight, width)| *weight == self.least[*width])
    }

    /// The least of [`Rules::widths`] for which a row is not even.
    pub(super) fn uneven_width(&self, row: &[u16]) -> Option<usize> {
        let weights = self.racks.weights(row);
        self.widths.iter().copied().find(|width| weights.get(*width) > self.least.get(*width))
    }

    /// Whether the moves that lead to a row form a cycle of racks, and the number of racks whose moves wait for others.
    /// Less is better.
    pub(super) fn waiting(
        &self,
        vnode: usize,
        row: &[impl Copy + Into<Option<u16>>],
    ) -> (bool, usize) {
        let crossing = |(source, owner): (&Option<usize>, Option<u16>)| {
            Some(((*source)?, self.racks.rack_of(owner?))).filter(|(from, to)| from != to)
        };
        let seats = self.sources[vnode].iter().zip(row.iter().map(|owner| (*owner).into()));
        let crossings: Vec<(usize, usize)> = seats.filter_map(crossing).collect();
        let entered = crossings.iter().map(|(_, to)| *to);
        let both = entered.filter(|rack| crossings.iter().any(|(from, _)| from == rack));
        let both = both.collect::<BTreeSet<usize>>().len();
        (both > 0 && has_cycle(crossings), both)
    }

    /// Whether a row is as good as another one, for racks and for the order of its moves.
    pub(super) fn is_as_good(&self, vnode: usize, row: &[u16], other: &[u16]) -> bool {
        self.unevenness(row) <= self.unevenness(other)
            && self.waiting(vnode, row) <= self.waiting(vnode, other)
    }

    /// Exchanges the seats of a row's learners, so that each takes a seat from its own rack where possible. The learner of
    /// the seat `joint` keeps it.
    pub(super) fn pair(&self, vnode: usize, row: &mut [u16], joint: Option<usize>) {
        let sources = &self.sources[vnode];
        let is_unpaired = |row: &[u16], seat: usize| {
            self.present[vnode][seat] != Some(row[seat])
                && joint != Some(seat)
                && sources[seat] != Some(self.racks.rack_of(row[seat]))
        };
        for (seat, source) in sources.iter().enumerate().take(row.len()) {
            for other in 0..row.len() {
                let fits = *source == Some(self.racks.rack_of(row[other]));
                if !fits || !is_unpaired(row, seat) || !is_unpaired(row, other) {
                    continue;
                }
                let rank = |row: &[u16]| {
                    let Unevenness { required, all } = self.unevenness(row);
                    (required, self.waiting(vnode, row).0, all)
                };
                let before = rank(row);
                row.swap(seat, other);
                if rank(row) > before {
                    row.swap(seat, other);
                }
            }
        }
    }
}
