//! The faulty copy of the workspace, and how it is built.
//!
//! The sources are in `target/planted/workspace`, and the programs in `target/planted/debug` or `release`. A faulty
//! file never replaces a real one, although both builds share their compiled dependencies:
//!
//! - Cargo keeps intermediate files in its *build directory*, and that of the real workspace is used. Finished programs
//!   go to the *target directory*, and the copy has its own.
//! - The packages of the copy are compiled through `RUSTC_WORKSPACE_WRAPPER`. The path of this wrapper is part of the
//!   hash in the names of their intermediate files, so these names differ from those of the real packages.

mod mirror;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Deserialize;

use crate::SWITCH;
use crate::catalog::{Catalog, CatalogError};

/// Whether this program was built from the copy.
const IS_COPY: bool = option_env!("QUOIT_FAULTY_COPY").is_some();

/// What is copied besides the folders of the packages.
const TOP_FILES: [&str; 4] = ["Cargo.toml", "Cargo.lock", "README.md", ".cargo"];

/// An empty test program in the copy, and its file. See [`FaultyCopy::build_targets`].
const EMPTY_TEST: (&str, &str) = ("planted-nothing", "ring/tests/planted-nothing.rs");

/// A copy of the workspace with all bugs. While this value exists, no other process changes or builds the copy.
#[derive(Debug)]
pub struct FaultyCopy {
    /// The target directory of the copy.
    folder: PathBuf,
    /// The build directory of the real workspace. `None` before Cargo 1.91, which cannot share it.
    build_directory: Option<PathBuf>,
    wrapper: PathBuf,
    _lock: File,
}

/// A program of which a faulty build can be made.
#[derive(Debug, Clone, Copy)]
pub enum Program {
    /// `quoit-simulations`.
    Simulator,
    /// `quoit`.
    Node,
}

/// Why there is no faulty build. The real workspace and its programs are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The files of the bugs need a correction.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// A file could not be read, written or run.
    #[error("{}: {cause}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// Cargo has failed, and has printed why.
    #[error(
        "`cargo {0}` has failed. If the faulty copy does not compile, correct the edits in \
         simulations/planted for the line that the compiler names"
    )]
    Cargo(String),
    /// Cargo has succeeded, but its output lacks something.
    #[error("the output of Cargo is not as expected: {0}")]
    Output(String),
}

/// The parts of `cargo metadata` that are needed.
#[derive(Deserialize)]
struct Metadata {
    target_directory: PathBuf,
    build_directory: Option<PathBuf>,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    manifest_path: PathBuf,
}

impl FaultyCopy {
    /// Makes the copy, or brings it up to date. Only files that differ are written, so that Cargo rebuilds no more than
    /// it must.
    ///
    /// # Errors
    /// [`BuildError`].
    pub fn update(catalog: &Catalog) -> Result<Self, BuildError> {
        let top = &catalog.top;
        let sources = catalog.faulty_sources()?;
        let metadata = output(cargo(top).args(["metadata", "--no-deps", "--format-version=1"]))?;
        let Metadata { target_directory, build_directory, packages } =
            serde_json::from_str(&metadata).map_err(|it| BuildError::Output(it.to_string()))?;
        let folder = target_directory.join("planted");
        fs::create_dir_all(&folder).map_err(at(&folder))?;
        let lock = File::create(folder.join("lock")).and_then(|file| file.lock().map(|()| file));
        let lock = lock.map_err(at(&folder))?;

        let folders = packages.iter().filter_map(|it| it.manifest_path.strip_prefix(top).ok());
        let mut names: BTreeSet<&Path> =
            folders.filter_map(|path| path.iter().next().map(Path::new)).collect();
        names.extend(TOP_FILES.map(Path::new));
        let mut files = mirror::read(top, names)?;
        files.extend(sources.into_iter().map(|(path, text)| (path.into(), text.into_bytes())));
        add_test_targets(catalog, &mut files);
        mirror::write(&folder.join("workspace"), &files)?;
        let wrapper = top.join("simulations/planted/rustc-wrapper");
        Ok(Self { folder, build_directory, wrapper, _lock: lock })
    }

    /// Builds a program, for release if the calling program was built for release, and otherwise as `.ci/checked` does.
    /// Returns its path.
    ///
    /// # Errors
    /// [`BuildError`].
    pub fn build(&self, program: Program) -> Result<PathBuf, BuildError> {
        let mut built = self.build_targets(Some(program), &BTreeSet::new())?;
        Ok(built.remove(program.name()).expect("build_targets returns all that it was asked for"))
    }

    /// Builds a program and test programs with one call of Cargo. Returns their paths by their names.
    pub(crate) fn build_targets(
        &self,
        program: Option<Program>,
        tests: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, PathBuf>, BuildError> {
        eprintln!("building the faulty copy in {}", self.folder.display());
        let mut command = cargo(&self.workspace());
        command
            .args(["build", "--quiet", "--locked", "--message-format=json-render-diagnostics"])
            .env("CARGO_TARGET_DIR", &self.folder)
            .env("RUSTC_WORKSPACE_WRAPPER", &self.wrapper)
            .env("CARGO_INCREMENTAL", "0")
            .env("QUOIT_FAULTY_COPY", "1")
            .envs(self.build_directory.iter().map(|path| ("CARGO_BUILD_BUILD_DIR", path)));
        // A compiled dependency is reused only with the same features, and these depend on the selected packages. Checked
        // builds select as `cargo test --workspace` does: all packages, and a test, so that the features for tests count.
        // Release builds are usually made for one package.
        match (cfg!(debug_assertions), program) {
            (true, _) => command.args([
                "--config=.cargo/checked.toml",
                "--workspace",
                "--test",
                EMPTY_TEST.0,
            ]),
            (false, Some(it)) if tests.is_empty() => {
                command.args(["--release", "-p", it.package()])
            }
            (false, _) => command.args(["--release", "--workspace"]),
        };
        command.args(program.iter().flat_map(|program| ["--bin", program.name()]));
        command.args(tests.iter().flat_map(|test| ["--test", test]));
        let built = executables(&output(&mut command)?);
        let mut wanted = tests.iter().map(String::as_str).chain(program.map(Program::name));
        match wanted.find(|name| !built.contains_key(*name)) {
            Some(name) => Err(BuildError::Output(format!("it names no program {name}"))),
            None => Ok(built),
        }
    }

    /// The folder with the sources of the copy.
    pub(crate) fn workspace(&self) -> PathBuf {
        self.folder.join("workspace")
    }
}

impl Program {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Simulator => "quoit-simulations",
            Self::Node => "quoit",
        }
    }

    fn package(self) -> &'static str {
        match self {
            Self::Simulator => "quoit-simulations",
            Self::Node => "quoit-node",
        }
    }
}

/// Makes sure that a bug is active in this process, which runs `program`. If the bug is not active, this builds the
/// faulty program and replaces the process by it, with the same arguments. `bug` is the exact name.
///
/// # Errors
/// [`BuildError`].
pub fn switch_to_copy(program: Program, bug: &str) -> Result<(), BuildError> {
    let path = match IS_COPY {
        true if std::env::var(SWITCH).is_ok_and(|active| active == bug) => return Ok(()),
        true => std::env::current_exe().map_err(at(Path::new(program.name())))?,
        false => FaultyCopy::update(&Catalog::load()?)?.build(program)?,
    };
    let error = Command::new(&path).args(std::env::args_os().skip(1)).env(SWITCH, bug).exec();
    Err(at(&path)(error))
}

/// Gives each test program with scenarios a name of its own. Otherwise Cargo could not select the unit tests of one
/// library while all packages are selected.
fn add_test_targets(catalog: &Catalog, files: &mut mirror::Files) {
    for program in catalog.test_programs() {
        let target =
            format!("\n[[test]]\nname = {:?}\npath = {:?}\n", program.target(), program.root);
        let manifest = files.entry(Path::new(&program.package).join("Cargo.toml")).or_default();
        manifest.extend(target.bytes());
    }
    files.insert(EMPTY_TEST.1.into(), Vec::new());
}

fn cargo(folder: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(folder);
    // `cargo run` describes the running package in these variables. Build scripts that watch them would run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs Cargo, and returns its standard output. Its errors go to the user.
fn output(command: &mut Command) -> Result<String, BuildError> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(at(Path::new(command.get_program())))?;
    if !output.status.success() {
        let subcommand = command.get_args().next().unwrap_or_default();
        return Err(BuildError::Cargo(subcommand.to_string_lossy().into_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The programs that the messages of a build name.
fn executables(messages: &str) -> BTreeMap<String, PathBuf> {
    let executable = |line: &str| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        Some((message["target"]["name"].as_str()?.into(), message["executable"].as_str()?.into()))
    };
    messages.lines().filter_map(executable).collect()
}

/// Adds the path to an error of the operating system.
fn at(path: &Path) -> impl FnOnce(io::Error) -> BuildError {
    move |cause| BuildError::File { path: path.to_owned(), cause }
}
