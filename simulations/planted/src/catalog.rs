//! All bugs of the workspace, and the sources as they are with these bugs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::bug::Bug;
use crate::edit::{self, Edit, Splice};
use crate::scenario::TestProgram;
use crate::search::LaterSeed;

/// Paths from the top of the workspace.
const BUGS: &str = "simulations/planted/bugs";
const SHARED: &str = "simulations/planted/shared.toml";
const SWITCHES: &str = "ring/src/planted.rs";

/// The module of switches, without the names of the bugs.
const SWITCHES_TEMPLATE: &str = include_str!("../switches.rs.in");

/// The planted bugs of the workspace from which this program was built.
#[derive(Debug)]
pub struct Catalog {
    /// The folder of the workspace.
    pub(crate) top: PathBuf,
    bugs: Vec<Bug>,
    shared: Shared,
}

/// The edits that several bugs need.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Shared {
    edit: Vec<Edit>,
}

/// Why the bugs cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    /// Files of bugs are wrong, or do not fit the sources. Each line names a file, and says what to do.
    #[error("{}\n(see \"Planted bugs\" in node/docs/internals/testing.md)", .0.join("\n"))]
    Invalid(Vec<String>),
    /// No bug has the name that the user gave.
    #[error("there is no bug {name:?}: choose from {}", known.join(", "))]
    Unknown {
        /// The name as it was given.
        name: String,
        /// The names of all bugs.
        known: Vec<String>,
    },
}

impl Catalog {
    /// Reads the files of all bugs.
    ///
    /// # Errors
    /// [`CatalogError::Invalid`].
    pub fn load() -> Result<Self, CatalogError> {
        let top = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
        let top = top.expect("this package is two folders below the workspace").to_owned();
        let invalid = |path: &str, problem| {
            CatalogError::Invalid(vec![format!("{}: {problem}", top.join(path).display())])
        };
        let entries = fs::read_dir(top.join(BUGS)).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries = entries.map_err(|error| invalid(BUGS, error.to_string()))?;
        let names = entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned());
        // Editors keep hidden files beside the ones that are open.
        let names: BTreeSet<String> = names.filter(|name| !name.starts_with('.')).collect();
        let (mut bugs, mut problems) = (Vec::new(), Vec::new());
        for name in names {
            match read(&top, &format!("{BUGS}/{name}")).and_then(|text| Bug::parse(&name, &text)) {
                Ok(bug) => bugs.push(bug),
                Err(problem) => problems.push(format!("{BUGS}/{name}: {problem}")),
            }
        }
        if !problems.is_empty() {
            return Err(CatalogError::Invalid(problems));
        }
        let shared = read(&top, SHARED)
            .and_then(|text| toml::from_str(&text).map_err(|error| error.to_string()))
            .map_err(|problem| invalid(SHARED, problem))?;
        Ok(Self { top, bugs, shared })
    }

    /// All bugs, in the order of their files' names.
    pub fn bugs(&self) -> &[Bug] {
        &self.bugs
    }

    /// The bug with this name, regardless of case and hyphens.
    ///
    /// # Errors
    /// [`CatalogError::Unknown`].
    pub fn named(&self, name: &str) -> Result<&Bug, CatalogError> {
        let plain = name.replace('-', "");
        self.bugs.iter().find(|bug| bug.name.eq_ignore_ascii_case(&plain)).ok_or_else(|| {
            let known = self.bugs.iter().map(|bug| bug.name.clone()).collect();
            CatalogError::Unknown { name: name.to_owned(), known }
        })
    }

    /// Writes a seed into the file of its bug, so that the next search begins with it.
    ///
    /// # Errors
    /// [`CatalogError::Invalid`] if the file cannot be changed.
    pub fn store(&self, later: &LaterSeed<'_>) -> Result<(), CatalogError> {
        let path = path_of(later.bug);
        let stored = read(&self.top, &path).and_then(|text| {
            let text = Bug::with_seed(&text, later.entry, later.seed);
            let text = text.ok_or("it was changed during the search: search again")?;
            fs::write(self.top.join(&path), text).map_err(|error| error.to_string())
        });
        stored.map_err(|problem| CatalogError::Invalid(vec![format!("{path}: {problem}")]))
    }

    /// The files that differ in the faulty copy, by their paths from the top of the workspace.
    ///
    /// # Errors
    /// [`CatalogError::Invalid`] with all anchors that do not occur exactly once, all edits that touch each other, and
    /// all tests that do not exist.
    pub fn faulty_sources(&self) -> Result<BTreeMap<String, String>, CatalogError> {
        let mut problems = Vec::new();
        for bug in &self.bugs {
            let missing =
                bug.found_by.tests.iter().filter_map(|it| it.check_exists(&self.top).err());
            problems.extend(missing.map(|problem| format!("{}: {problem}", path_of(bug))));
        }
        let mut sources = BTreeMap::new();
        for (file, (source, splices)) in self.locate_edits(&mut problems) {
            match edit::apply(file, &source, splices) {
                Ok(edited) => drop(sources.insert(file.to_owned(), edited)),
                Err(problem) => problems.push(problem),
            }
        }
        if !problems.is_empty() {
            return Err(CatalogError::Invalid(problems));
        }
        let names: Vec<&str> = self.bugs.iter().map(|bug| bug.name.as_str()).collect();
        let switches = format!("{SWITCHES_TEMPLATE}\nbugs!({});\n", names.join(", "));
        sources.insert(SWITCHES.to_owned(), switches);
        Ok(sources)
    }

    /// The programs that contain the scenarios of all bugs.
    pub(crate) fn test_programs(&self) -> BTreeSet<TestProgram> {
        self.bugs.iter().flat_map(|bug| &bug.found_by.tests).map(|test| test.place().0).collect()
    }

    /// For each file that has edits: its text, and the edits whose anchors were found.
    fn locate_edits(&self, problems: &mut Vec<String>) -> BTreeMap<&str, (String, Vec<Splice>)> {
        let of_bugs = self.bugs.iter().map(|bug| (path_of(bug), Some(&*bug.name), &bug.edits));
        let mut files: BTreeMap<&str, (String, Vec<Splice>)> = BTreeMap::new();
        for (origin, bug, edits) in of_bugs.chain([(SHARED.to_owned(), None, &self.shared.edit)]) {
            for edit in edits {
                let file = edit.file.as_str();
                let source = read(&self.top, file).map_err(|error| {
                    format!("{file}: {error}. If the code has moved, correct `file` in the edit")
                });
                match source.and_then(|source| Ok((edit.locate(&source, &origin, bug)?, source))) {
                    Ok((splice, source)) => {
                        files.entry(file).or_insert((source, Vec::new())).1.push(splice);
                    }
                    Err(problem) => problems.push(format!("{origin}: {problem}")),
                }
            }
        }
        files
    }
}

fn path_of(bug: &Bug) -> String {
    format!("{BUGS}/{}", bug.file_name())
}

fn read(top: &Path, path: &str) -> Result<String, String> {
    // The same path is written in the copy, and must not lead out of it.
    if path.split('/').any(|part| ["", ".", ".."].contains(&part)) {
        return Err("write a plain path from the top of the workspace".to_owned());
    }
    fs::read_to_string(top.join(path)).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_all_bugs_fit_the_sources() {
        if let Err(error) = Catalog::load().and_then(|catalog| catalog.faulty_sources()) {
            panic!("{error}");
        }
    }

    #[test]
    fn a_name_is_found_regardless_of_case_and_hyphens() {
        let catalog = Catalog::load().unwrap_or_else(|error| panic!("{error}"));
        for name in ["SkipSync", "skip-sync", "skipsync"] {
            assert_eq!(catalog.named(name).unwrap().name, "SkipSync");
        }
        assert!(catalog.named("skip").unwrap_err().to_string().contains("SkipSync"));
    }
}
