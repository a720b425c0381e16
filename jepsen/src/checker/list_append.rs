//! Strict serializability of transactions that read lists and append unique elements to them. The method is that of Elle
//! (Kingsbury and Alvaro, VLDB 2020), and the names of the cycles are Adya's.
//!
//! A read shows the order of all earlier appends to its key. So the history tells which transactions must precede which in any
//! serial order. If these dependencies form a cycle, no such order exists. The check of a valid history takes about linear time.
//!
//! A transaction of unknown outcome has committed if a read has one of its elements, and is ignored otherwise. Its reads are
//! unknown, and it precedes nothing in real time, because it may take effect at any later time.
//!
//! | file | job |
//! |---|---|
//! | this one | reads the transactions of a history |
//! | `lists` | the order of each list, and the anomalies that need no cycle |
//! | `dependencies` | the graph of the transactions |
//! | `graph` | strongly connected components and shortest paths |
//! | `cycles` | finds cycles, and explains them |

mod cycles;
mod dependencies;
mod graph;
mod lists;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use super::verdict::Verdict;
use crate::history::{Call, HistoryError, Kind, Step, TXN};

/// Reports the anomalies of a history of transactions.
pub(super) fn check(calls: &[Call<'_>], verdict: &mut Verdict) -> Result<(), HistoryError> {
    let transactions = Transactions::parse(calls)?;
    let lists = lists::check(&transactions, verdict);
    let graph = dependencies::graph(&transactions, &lists);
    cycles::check(&graph, &transactions, verdict);
    verdict.notes.push(transactions.summary());
    Ok(())
}

/// The transactions in the order of their invocations. The other modules name each by its position.
struct Transactions<'a> {
    all: Vec<Transaction<'a>>,
    /// By key and element.
    appends: HashMap<(i64, i64), Append>,
}

struct Transaction<'a> {
    call: Call<'a>,
    /// Has reads only if the transaction was acknowledged.
    steps: Vec<Step>,
}

/// Where an element comes from.
#[derive(Debug, Clone, Copy)]
struct Append {
    writer: usize,
    /// The element that the writer has appended to the same key before this one.
    previous: Option<i64>,
    /// Whether the writer appends nothing more to the key.
    is_last: bool,
}

impl<'a> Transactions<'a> {
    fn parse(calls: &[Call<'a>]) -> Result<Self, HistoryError> {
        let (mut all, mut appends) = (Vec::new(), HashMap::<_, Append>::new());
        for (writer, call) in calls.iter().enumerate() {
            let steps = Step::parse_all(call.value()).filter(|_| call.invoke.f == TXN);
            let mut steps = steps.ok_or_else(|| {
                call.malformed("an operation is a :txn of [:r KEY LIST] and [:append KEY ELEMENT], with whole numbers")
            })?;
            steps.retain(|step| call.is_ok() || matches!(step, Step::Append { .. }));
            let transaction = Transaction { call: *call, steps };
            let mut latest = HashMap::new();
            for (key, element) in transaction.appends() {
                let previous = latest.insert(key, element);
                if let Some(earlier) = previous.and_then(|it| appends.get_mut(&(key, it))) {
                    earlier.is_last = false;
                }
                if appends
                    .insert((key, element), Append { writer, previous, is_last: true })
                    .is_some()
                {
                    return Err(call.malformed("each element is appended to a key only once"));
                }
            }
            all.push(transaction);
        }
        Ok(Self { all, appends })
    }

    /// The transaction that has appended an element; `None` if there is none, or if it has failed.
    fn writer(&self, key: i64, element: i64) -> Option<usize> {
        let writer = self.appends.get(&(key, element))?.writer;
        (self.all[writer].call.kind() != Kind::Fail).then_some(writer)
    }

    /// The name of a transaction in reports, which has the index of its invocation.
    fn name(&self, transaction: usize) -> String {
        format!("T{}", self.all[transaction].call.began())
    }

    /// The lines of these transactions in the history.
    fn lines(&self, transactions: &[usize]) -> Vec<usize> {
        transactions.iter().flat_map(|at| self.all[*at].call.lines()).collect()
    }

    /// Says how much the history has tested.
    fn summary(&self) -> String {
        let has_several_keys =
            |it: &&Transaction<'_>| it.steps.windows(2).any(|pair| pair[0].key() != pair[1].key());
        let several = || self.all.iter().filter(|it| it.call.is_ok()).filter(has_several_keys);
        let writing = several().filter(|it| it.appends().next().is_some()).count();
        let reading = several().count() - writing;
        format!(
            "of the transactions over several keys, {writing} have written and {reading} have only read"
        )
    }
}

impl Transaction<'_> {
    /// The key and the element of each append.
    fn appends(&self) -> impl Iterator<Item = (i64, i64)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Append { key, element } => Some((*key, *element)),
            Step::Read { .. } => None,
        })
    }
}
