//! Advice that several commands give: on how to start a node that is down (by hand in a cluster of `quoit up`, otherwise
//! with systemd), and on a certificate that nodes refuse.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use quoit_ring::{ClusterRecord, Names, NodeId};

use crate::command;
use crate::text::names_text;

/// The directory of the `quoit up` that created the cluster; empty if systemd runs the nodes.
static UP_DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

/// If `quoit up` created `directory`, advice names the commands that `quoit up` prints instead of those of
/// systemd. A process connects to one cluster, so only the first such directory counts.
pub fn advise_for(directory: &Path) {
    if directory.join("up.toml").exists() {
        UP_DIRECTORY.get_or_init(|| directory.to_owned());
    }
}

/// Returns advice for a client whose certificate was refused.
pub fn certificate_advice() -> String {
    format!(
        "have the cluster's authority issue a new certificate for this client, with `{quoit} ca issue`",
        quoit = command::program()
    )
}

/// Returns advice on how to start these members again. The record that clients get lacks the `names`.
pub(crate) fn start_advice(nodes: &[NodeId], names: &Names, record: &ClusterRecord) -> String {
    // `quoit up` and the numbered units of systemd call each node by its id.
    let has_own_name =
        |node: &NodeId| names.name_of(*node).is_some_and(|it| it.as_str() != node.to_string());
    if nodes.iter().any(has_own_name) {
        let label = |node: &NodeId| {
            names.name_of(*node).map_or_else(|| node.to_string(), ToString::to_string)
        };
        let labels = names_text(&nodes.iter().map(label).collect::<Vec<_>>());
        let how = format!(" (`systemctl start quoit` on the host, or the container, of {labels})");
        return advice_with(nodes, &how)
            + "; in place of a lost host, start an empty node with the same name";
    }
    start_advice_in(UP_DIRECTORY.get().map(PathBuf::as_path), nodes, record.layout.is_some())
}

/// `are_maybe_invited` says whether members have changed, so that `quoit ca invite` of an earlier release may have created
/// the files of these nodes.
fn start_advice_in(
    up_directory: Option<&Path>,
    nodes: &[NodeId],
    are_maybe_invited: bool,
) -> String {
    let how = match up_directory {
        Some(directory) => {
            let commands = nodes.iter().map(|node| serve_command(directory, *node));
            format!(" with {}", names_text(&commands.collect::<Vec<_>>()))
        }
        None => with_systemd_or_by_hand(nodes, are_maybe_invited),
    };
    advice_with(nodes, &how)
}

fn advice_with(nodes: &[NodeId], how: &str) -> String {
    match nodes.len() {
        1 => format!(
            "if it has stopped, its log says why; start it again{how}; it then receives what it missed; if it runs, check \
             that UDP reaches its address"
        ),
        _ => format!(
            "if they have stopped, their logs say why; start them again{how}; they then receive what they missed; if they \
             run, check that UDP reaches their addresses"
        ),
    }
}

/// The command that starts a node of the cluster that `quoit up` created in `directory`.
fn serve_command(directory: &Path, node: NodeId) -> String {
    let config = directory.join(node.to_string()).join("quoit.toml");
    if config.exists() {
        return format!("`{}`", command::serve(&config));
    }
    // The files of an invited node can be in any directory.
    format!("`{} serve --config FILE` (FILE is the configuration of {node})", command::program())
}

/// The client's files may have been copied from a cluster of `quoit up`, so this names both ways to start a node.
fn with_systemd_or_by_hand(nodes: &[NodeId], are_maybe_invited: bool) -> String {
    let units = nodes.iter().map(|node| format!("`systemctl start quoit@{}`", node.0));
    let units = names_text(&units.collect::<Vec<_>>());
    let (host, command, it) = match nodes.len() {
        1 => ("its host", "command", "it"),
        _ => ("their hosts", "commands", "them"),
    };
    if are_maybe_invited {
        // An invited node has a configuration of its own, and therefore the unit without a number.
        return format!(
            ", with {units} on {host} (`systemctl start quoit` for a node that was invited) or with the {command} that \
             started {it}"
        );
    }
    format!(", with {units} on {host} or with the {command} that `quoit up` printed")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn advice_names_the_command_or_the_unit_that_starts_a_node() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        for node in ["n2", "n3"] {
            fs::create_dir(scratch.path().join(node)).expect("it is ours");
            fs::write(scratch.path().join(node).join("quoit.toml"), "").expect("it is ours");
        }
        let (one, two) = ([NodeId(2)], [NodeId(2), NodeId(3)]);
        let directory = Some(scratch.path());
        let by_hand = start_advice_in(directory, &one, false);
        let command = command::serve(&scratch.path().join("n2/quoit.toml"));
        assert!(by_hand.contains(&format!("start it again with `{command}`;")), "{by_hand}");
        let by_hand = start_advice_in(directory, &two, false);
        assert!(by_hand.contains("n2/quoit.toml` and `quoit serve"), "{by_hand}");
        assert!(!by_hand.contains("systemctl"), "{by_hand}");
        assert!(
            start_advice_in(None, &one, false).contains("`systemctl start quoit@2` on its host or")
        );
        let by_systemd = start_advice_in(None, &two, false);
        let commands = "`systemctl start quoit@2` and `systemctl start quoit@3` on their hosts or";
        assert!(by_systemd.contains(commands), "{by_systemd}");
    }

    #[test]
    fn advice_for_an_invited_node_leaves_its_configuration_file_open() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let by_hand = start_advice_in(Some(scratch.path()), &[NodeId(4)], true);
        let command = "with `quoit serve --config FILE` (FILE is the configuration of n4); it then";
        assert!(by_hand.contains(command), "{by_hand}");
        let by_systemd = start_advice_in(None, &[NodeId(4)], true);
        assert!(
            by_systemd.contains("`systemctl start quoit` for a node that was invited"),
            "{by_systemd}"
        );
        assert!(by_systemd.contains("or with the command that started it;"), "{by_systemd}");
    }
}
