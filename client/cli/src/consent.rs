//! The one rule for steps that destroy data or cannot be undone: say what will be lost and in which cluster, ask on a terminal,
//! and need `--yes` elsewhere.

use std::io::{self, IsTerminal};

use clap::Args;
use quoit_client::Client;
use quoit_ring::ClusterRecord;

use crate::failure::CommandError;
use crate::output::note;

/// Maximum number of members that are named. Copies of a cluster have the same id, so only the addresses tell them apart.
const MEMBERS_NAMED_MAX: usize = 3;

/// The option `--yes` of a command that destroys data.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Consent {
    /// Do not ask before data is lost. Without a terminal, such a step needs this option.
    #[arg(long)]
    yes: bool,
}

impl Consent {
    /// The value of a command line with `--yes`.
    pub const GIVEN: Self = Self { yes: true };

    /// Whether the command line has `--yes`.
    pub fn is_given(self) -> bool {
        self.yes
    }

    /// Names the client's cluster and the `loss`, and succeeds if the user agrees: by `--yes`, or by typing `word` on a terminal.
    /// Call it after the checks that can refuse the command, and before the first change.
    ///
    /// `loss` is a clause without a full stop, such as "all data of the table carts will be lost for good".
    ///
    /// # Errors
    /// [`CommandError::BadInput`], if the user has not agreed.
    pub fn require(self, client: &Client, loss: &str, word: &str) -> Result<(), CommandError> {
        let cluster = cluster_text(&client.record());
        if self.yes {
            note(&format!("in {cluster}: {loss}"));
            return Ok(());
        }
        let refusal = |why: String| {
            CommandError::BadInput(format!("nothing was changed in {cluster}: {why}"))
        };
        if !io::stdin().is_terminal() {
            return Err(refusal(format!("{loss}; to confirm, add --yes")));
        }
        note(&format!("in {cluster}: {loss}\ntype `{word}` to continue:"));
        let mut answer = String::new();
        if io::stdin().read_line(&mut answer).is_ok() && answer.trim() == word {
            return Ok(());
        }
        Err(refusal(format!("the answer is not `{word}`")))
    }
}

/// The id of a cluster, and the addresses of its first members.
fn cluster_text(record: &ClusterRecord) -> String {
    let named = record.members.iter().take(MEMBERS_NAMED_MAX);
    let addresses = Vec::from_iter(named.map(|it| record.names().address_of(it).to_string()));
    let more = match record.members.len() - addresses.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!("the cluster {} ({}{more})", record.cluster, addresses.join(", "))
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;

    use super::*;

    #[test]
    fn a_large_cluster_is_named_by_its_first_members() {
        let record = sample::separate_record();
        let [first, second, third] = [0, 1, 2].map(|at| record.members[at].address);
        assert_eq!(
            cluster_text(&record),
            format!("the cluster {} ({first}, {second}, {third} and 3 more)", record.cluster)
        );
    }
}
