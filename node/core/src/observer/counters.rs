//! Counters of events since the start, for status reports and metrics.

use quoit_protocol::Cause;
use quoit_protocol::ClientResponse;
use quoit_protocol::transaction::TransactionVerdict;

/// Numbers of events since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Reads answered.
    pub reads: u64,
    /// Writes acknowledged.
    pub writes: u64,
    /// Pages answered.
    pub pages: u64,
    /// Events sent to the readers of feeds.
    pub watched_events: u64,
    /// Requests that failed and are certainly not done.
    pub failed: u64,
    /// Writes whose outcome is unknown.
    pub unknown: u64,
    /// Requests refused because a queue was full.
    pub overloaded: u64,
    /// Reads that found differences between replicas, and repaired these before the answer (read repair).
    pub read_repairs: u64,
    /// Sets sent to replicas after the answer to a read (background repair).
    pub background_repairs: u64,
    /// Sets sent to replicas that had lost a key or a part of it (rebuild).
    pub rebuilds: u64,
    /// Writes that were sent again under a greater dot.
    pub older: u64,
    /// Times that a read asked more replicas because others were slow (hedged reads).
    pub hedged_reads: u64,
    /// Requests to this replica that were dropped because their deadline had passed, on arrival or in the storage
    /// worker's queue.
    pub too_late: u64,
    /// Fallbacks that were asked to store a write in place of a primary.
    pub stand_ins: u64,
    /// Writes forwarded to a primary.
    pub forwards: u64,
    /// Repeated writes that were recognised by their write id.
    pub repeated_writes: u64,
    /// Rounds for keys of `register` tables. Each carries out the requests that waited for its key together.
    pub rounds: u64,
    /// Attempts of these rounds, each under a ballot of its own. A round needs more than one if another node coordinates
    /// the same key, or if the record has changed.
    pub round_attempts: u64,
    /// Repeated calls that were carried out although an earlier attempt may have made them.
    pub calls_in_doubt: u64,
    /// Events that this node has appended to lanes.
    pub published_events: u64,
    /// Times that a publisher has paused, because a step had failed or another publisher had come between.
    pub publisher_failures: u64,
    /// Calls of transactions that were answered as done, including repetitions that have found an earlier commit.
    pub transactions: u64,
    /// Calls of transactions that were refused.
    pub refused_transactions: u64,
    /// Tries of this node's calls that others have aborted.
    pub aborted_tries: u64,
    /// Intents that this node has begun to resolve, because they were overdue or in the way of an older call.
    pub resolved_intents: u64,
    /// Exchanges that this node began and that have ended.
    pub exchanges: u64,
    /// Exchanges that ended early.
    pub failed_exchanges: u64,
    /// Keys received in exchanges.
    pub repair_keys_in: u64,
    /// Keys sent in exchanges.
    pub repair_keys_out: u64,
    /// Bytes of keys and values received in exchanges.
    pub repair_bytes_in: u64,
    /// Bytes of keys and values sent in exchanges.
    pub repair_bytes_out: u64,
    /// Bytes of keys and values that this node has copied of virtual nodes that it was to get.
    pub copied_bytes: u64,
    /// Virtual nodes that this node has copied completely, in order to get a seat.
    pub copied_vnodes: u64,
    /// Moves to this node whose joint configuration was abandoned. They are tried again.
    pub abandoned_moves: u64,
    /// Keys of which traces of deletions were garbage-collected.
    pub collected: u64,
    /// Messages that a correct node would not send.
    pub malformed: u64,
    /// Outcomes of hints.
    pub hints: HintCounters,
    /// Answers of replicas in other datacenters to requests that one of their neighbours has handed on to them.
    pub relayed_writes: u64,
    /// Requests that this node sent itself to replicas in other datacenters, because they had not answered after a
    /// neighbour was asked to hand the request on.
    pub repeated_relays: u64,
}

/// Outcomes of hints since the start. Every hint that was stored since then, or existed at the start, was
/// delivered, was dropped for one of these reasons, or still waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HintCounters {
    /// Hints stored for writes that a replica missed. A second write of the same key needs no second hint.
    pub noted: u64,
    /// Delivered: the target has confirmed that the key's data is durable there.
    pub delivered: u64,
    /// Dropped: too old.
    pub expired: u64,
    /// Dropped: the limit on the size of hints was reached.
    pub full: u64,
    /// Dropped: the stored hint cannot be read.
    pub unreadable: u64,
    /// Dropped: this node holds no data for the key, or cannot read it.
    pub absent: u64,
    /// Dropped: the key's data is too large to be sent.
    pub too_large: u64,
    /// Dropped: the table was dropped.
    pub table_dropped: u64,
    /// Dropped: the target or this node is no longer a replica of the key.
    pub not_a_replica: u64,
}

impl HintCounters {
    /// Number of all dropped hints.
    pub fn dropped(&self) -> u64 {
        self.expired
            + self.full
            + self.unreadable
            + self.absent
            + self.too_large
            + self.table_dropped
            + self.not_a_replica
    }
}

impl Counters {
    /// Counts the answer to a client's request.
    pub(crate) fn on_response(&mut self, response: &ClientResponse) {
        match response {
            ClientResponse::Got(got) => {
                self.reads += 1;
                self.read_repairs += u64::from(got.repaired);
            }
            ClientResponse::Written(_) | ClientResponse::Changed(_) | ClientResponse::Edited(_) => {
                self.writes += 1
            }
            ClientResponse::Transacted(answer) => match answer.verdict {
                TransactionVerdict::Done | TransactionVerdict::DoneEarlier => {
                    self.transactions += 1
                }
                TransactionVerdict::Refused | TransactionVerdict::Mismatch => {
                    self.refused_transactions += 1
                }
            },
            ClientResponse::Lane(page) => self.watched_events += page.events.len() as u64,
            ClientResponse::Page(_)
            | ClientResponse::IndexPage(_)
            | ClientResponse::KeyPage(_)
            | ClientResponse::PastPage(_)
            | ClientResponse::SpanPage(_) => self.pages += 1,
            ClientResponse::Failure(failure) if failure.cause() == Cause::Overloaded => {
                self.overloaded += 1;
            }
            ClientResponse::Failure(failure) if failure.unknown => self.unknown += 1,
            ClientResponse::Failure(_) => self.failed += 1,
            ClientResponse::Welcome(_)
            | ClientResponse::Record(_)
            | ClientResponse::Status(_)
            | ClientResponse::Snapshots(_)
            | ClientResponse::PartGaps(_)
            | ClientResponse::KeptTables(_)
            | ClientResponse::Origins(_)
            | ClientResponse::Losses(_)
            | ClientResponse::Access(_)
            | ClientResponse::Backups(_)
            | ClientResponse::Disks(_)
            | ClientResponse::Members(_)
            | ClientResponse::Traced(_) => {}
        }
    }

    /// The counts with their names. Those of relayed requests, publishers and transactions are left out while they are 0, as they always
    /// are in most clusters.
    pub fn named(&self) -> Vec<(String, u64)> {
        let rare = [
            ("relayed_writes", self.relayed_writes),
            ("repeated_relays", self.repeated_relays),
            ("watched_events", self.watched_events),
            ("published_events", self.published_events),
            ("publisher_failures", self.publisher_failures),
            ("transactions", self.transactions),
            ("refused_transactions", self.refused_transactions),
            ("aborted_tries", self.aborted_tries),
            ("resolved_intents", self.resolved_intents),
        ];
        let rare = rare.into_iter().filter(|(_, count)| *count > 0);
        let counts = [
            ("reads", self.reads),
            ("writes", self.writes),
            ("pages", self.pages),
            ("failed", self.failed),
            ("unknown", self.unknown),
            ("overloaded", self.overloaded),
            ("read_repairs", self.read_repairs),
            ("background_repairs", self.background_repairs),
            ("rebuilds", self.rebuilds),
            ("older", self.older),
            ("impatient_reads", self.hedged_reads),
            ("stand_ins", self.stand_ins),
            ("forwards", self.forwards),
            ("repeated_writes", self.repeated_writes),
            ("rounds", self.rounds),
            ("round_attempts", self.round_attempts),
            ("calls_in_doubt", self.calls_in_doubt),
            ("exchanges", self.exchanges),
            ("failed_exchanges", self.failed_exchanges),
            ("repair_keys_in", self.repair_keys_in),
            ("repair_keys_out", self.repair_keys_out),
            ("repair_bytes_in", self.repair_bytes_in),
            ("repair_bytes_out", self.repair_bytes_out),
            ("copied_bytes", self.copied_bytes),
            ("copied_vnodes", self.copied_vnodes),
            ("abandoned_moves", self.abandoned_moves),
            ("collected", self.collected),
            ("malformed", self.malformed),
            ("hints_noted", self.hints.noted),
            ("hints_delivered", self.hints.delivered),
            ("hints_expired", self.hints.expired),
            ("hints_full", self.hints.full),
            ("hints_unreadable", self.hints.unreadable),
            ("hints_absent", self.hints.absent),
            ("hints_too_large", self.hints.too_large),
            ("hints_table_dropped", self.hints.table_dropped),
            ("hints_not_a_replica", self.hints.not_a_replica),
        ];
        counts.into_iter().chain(rare).map(|(name, count)| (name.to_owned(), count)).collect()
    }
}
