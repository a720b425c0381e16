//! Ordinary tests that find a bug, and the test programs that contain them.

use std::fmt;
use std::fs;
use std::path::Path;

use serde::Deserialize;

/// A test function, written as its file and its name: `storage/src/store/tests/rules.rs::a_key_is_limited`. A test in
/// an inline module has the name of that module in between, as in `ring/src/token.rs::tests::tokens_wrap`.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Scenario {
    file: String,
    name: String,
}

/// The unit tests of a library, or an integration test.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TestProgram {
    /// The folder of the package.
    pub(crate) package: String,
    /// The program's first source file, from the folder of the package.
    pub(crate) root: String,
}

impl TryFrom<String> for Scenario {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.split_once(".rs::") {
            Some((file, name)) if file.contains("/src/") || file.contains("/tests/") => {
                Ok(Self { file: format!("{file}.rs"), name: name.to_owned() })
            }
            _ => Err(format!("write {text:?} as PACKAGE/src/FILE.rs::TEST, or with /tests/")),
        }
    }
}

impl Scenario {
    /// Checks that the file has this test. `top` is the folder of the workspace.
    pub(crate) fn check_exists(&self, top: &Path) -> Result<(), String> {
        let source = fs::read_to_string(top.join(&self.file)).unwrap_or_default();
        let is_test = |(before, _): (&str, &str)| {
            let lines = before.trim_end().lines().rev().map(str::trim);
            lines.take_while(|line| line.starts_with("#[")).any(|line| line == "#[test]")
        };
        match source.split_once(&format!("fn {}(", self.function())).is_some_and(is_test) {
            true => Ok(()),
            false => Err(format!(
                "there is no #[test] {self}. If the test was renamed or moved, correct `tests`; \
                 otherwise name another test that fails with the bug"
            )),
        }
    }

    /// The name of the test without its modules.
    pub(crate) fn function(&self) -> &str {
        self.name.rsplit("::").next().unwrap_or_default()
    }

    /// The program that contains the test, and the test's full name in that program.
    pub(crate) fn place(&self) -> (TestProgram, String) {
        let file = self.file.strip_suffix(".rs").unwrap_or(&self.file);
        let (package, root, module) = match file.split_once("/src/") {
            Some((package, module)) => (package, "src/lib.rs".to_owned(), module),
            None => {
                let (package, rest) = file.split_once("/tests/").expect("try_from has checked it");
                match rest.split_once('/') {
                    Some((folder, module)) => (package, format!("tests/{folder}/main.rs"), module),
                    None => (package, format!("tests/{rest}.rs"), "main"),
                }
            }
        };
        let name = match module.strip_suffix("/mod").unwrap_or(module) {
            "lib" | "main" => self.name.clone(),
            module => format!("{}::{}", module.replace('/', "::"), self.name),
        };
        (TestProgram { package: package.to_owned(), root }, name)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}::{}", self.file, self.name)
    }
}

impl TestProgram {
    /// The name of the program in the copy, which no other target of the workspace has.
    pub(crate) fn target(&self) -> String {
        format!("planted-{}-{}", self.package, self.root).replace(['/', '.'], "-")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario(text: &str) -> Scenario {
        Scenario::try_from(text.to_owned()).unwrap()
    }

    #[test]
    fn the_file_of_a_test_gives_its_program_and_its_modules() {
        for (text, package, root, name) in [
            ("a/b/src/c/tests/d.rs::t", "a/b", "src/lib.rs", "c::tests::d::t"),
            ("a/src/lib.rs::tests::t", "a", "src/lib.rs", "tests::t"),
            ("a/tests/b/c/d.rs::t", "a", "tests/b/main.rs", "c::d::t"),
            ("a/tests/b.rs::t", "a", "tests/b.rs", "t"),
        ] {
            let program = TestProgram { package: package.to_owned(), root: root.to_owned() };
            assert_eq!(scenario(text).place(), (program, name.to_owned()));
        }
    }

    #[test]
    fn only_a_function_with_the_attribute_counts_as_a_test() {
        let exists = |name: &str| {
            let scenario = scenario(&format!("planted/src/scenario.rs::tests::{name}"));
            scenario.check_exists(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).is_ok()
        };
        assert!(exists("only_a_function_with_the_attribute_counts_as_a_test"));
        assert!(!exists("scenario") && !exists("absent"));
    }
}
