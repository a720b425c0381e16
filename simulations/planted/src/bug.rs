//! The format of a bug's file.

use std::fmt;
use std::num::NonZero;

use serde::Deserialize;

use crate::edit::{Edit, PLACEHOLDER};
use crate::scenario::Scenario;

/// A bug, as its file in `bugs/` describes it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bug {
    /// A name such as `SkipSync`. The file is then called `skip-sync.toml`.
    pub name: String,
    /// What goes wrong while the bug is active.
    pub description: String,
    /// The tests that must find the bug.
    #[serde(default)]
    pub found_by: Finders,
    #[serde(default, rename = "edit")]
    pub(crate) edits: Vec<Edit>,
}

/// The tests that must find a bug. Each of them must find the bug on its own.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Finders {
    /// Batches of the simulator, in each of which some run must fail.
    pub simulator: Vec<Runs>,
    /// Ordinary tests, which must pass without the bug and fail with it.
    pub tests: Vec<Scenario>,
    /// Tests of the consistency suite. `quoit-jepsen planted` runs them.
    pub suite: Vec<SuiteTest>,
}

/// A batch of simulator runs. The fields are the flags of `quoit-simulations run`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Runs {
    profile: Option<String>,
    kind: Option<String>,
    /// The first seed. For a rare bug, this is a seed that is known to find the bug, which saves time. If a change of the
    /// product or of the simulator makes this seed miss the bug, the later seeds are played.
    pub from: u64,
    /// Distance between two seeds. One seed in 16 has each focus of the swarm, and one in 8 each focus of the kind
    /// `registers`.
    pub step: NonZero<u64>,
}

/// A test of the consistency suite. The fields are the flags of `quoit-jepsen test`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SuiteTest {
    /// A name from `quoit-jepsen list`.
    pub workload: String,
    /// A name from `quoit-jepsen list`.
    pub nemesis: String,
    /// Number of nodes. With three, each node is a replica of every key.
    pub nodes: u16,
}

impl Bug {
    /// Reads the text of a file with this name. The error says what to correct.
    pub(crate) fn parse(file_name: &str, text: &str) -> Result<Self, String> {
        let bug: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        let Finders { simulator, tests, .. } = &bug.found_by;
        let is_identifier = bug.name.starts_with(|it: char| it.is_ascii_uppercase())
            && bug.name.chars().all(|it| it.is_ascii_alphanumeric());
        if !is_identifier {
            return Err("give the bug a name such as SkipSync".to_owned());
        }
        if file_name != bug.file_name() {
            return Err(format!("rename the file to {}, after its bug", bug.file_name()));
        }
        if bug.description.trim().is_empty() {
            return Err("say in `description` what goes wrong".to_owned());
        }
        // The suite alone is not enough, because CI does not run it with planted bugs.
        if simulator.is_empty() && tests.is_empty() {
            return Err("nothing finds the bug: add `simulator` or `tests` to [found_by]".into());
        }
        if simulator.iter().any(|runs| runs.profile.is_some() == runs.kind.is_some()) {
            return Err("give each entry of `simulator` either a `profile` or a `kind`".into());
        }
        if !bug.edits.iter().any(Edit::has_switch) {
            return Err(format!("the bug has no switch: add an [[edit]] that uses {PLACEHOLDER}"));
        }
        Ok(bug)
    }

    /// The text of a bug's file with another first seed in one entry of `simulator`; `None` if it has no such entry.
    pub(crate) fn with_seed(text: &str, entry: usize, seed: u64) -> Option<String> {
        let file = toml::de::DeTable::parse(text).ok()?.into_inner();
        let entries = file.get("found_by")?.get_ref().get("simulator")?.get_ref();
        let place = entries.get(entry)?.get_ref().get("from")?.span();
        Some(format!("{}{seed}{}", &text[..place.start], &text[place.end..]))
    }

    /// The name of the bug's file in `bugs/`.
    pub fn file_name(&self) -> String {
        let mut name = String::new();
        for letter in self.name.chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(letter.to_ascii_lowercase());
        }
        name + ".toml"
    }
}

impl Runs {
    /// The flag that selects the profile or the kind, and its value.
    pub fn selection(&self) -> [&str; 2] {
        match &self.kind {
            Some(kind) => ["--kind", kind],
            None => ["--profile", self.profile.as_deref().unwrap_or_default()],
        }
    }
}

impl fmt::Display for Runs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} --from {} --step {}", self.selection().join(" "), self.from, self.step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
        name = "SkipSync"
        description = "No fsync."
        [found_by]
        simulator = [{ profile = "swarm", from = 0, step = 1 }]
        [[edit]]
        file = "src/a.rs"
        after = "if must_sync"
        insert = " && !PLANTED"
    "#;

    #[test]
    fn a_new_seed_changes_nothing_else_in_the_file() {
        let text = |seed| {
            format!(
                "# from = 1\n[found_by]\nsimulator = [{{ from = 1 }},\n  {{ from = {seed}, step = 1 }}]"
            )
        };
        assert_eq!(Bug::with_seed(&text("1_000"), 1, 77), Some(text("77")));
        assert_eq!(Bug::with_seed(&text("1"), 2, 77), None);
    }

    #[test]
    fn a_malformed_file_is_refused_with_advice() {
        assert!(Bug::parse("skip-sync.toml", GOOD).is_ok());
        for (right, wrong, advice) in [
            ("SkipSync", "skip sync", "a name such as"),
            ("SkipSync", "SkipFsync", "rename the file to skip-fsync.toml"),
            ("No fsync.", "", "say in `description`"),
            ("simulator =", "# simulator =", "nothing finds the bug"),
            ("simulator =", "simulators =", "unknown field"),
            ("profile = \"swarm\",", "", "either a `profile` or a `kind`"),
            ("step = 1", "step = 0", "nonzero"),
            ("!PLANTED", "false", "no switch"),
            ("insert =", "with =", "`replace` and `with`"),
            ("if must_sync", "", "must not be empty"),
        ] {
            let error = Bug::parse("skip-sync.toml", &GOOD.replace(right, wrong)).unwrap_err();
            assert!(error.contains(advice), "{wrong}: {error}");
        }
    }
}
