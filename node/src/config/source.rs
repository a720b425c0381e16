//! Where the settings of a running node come from: variables, then the file if there is one, then the defaults, some of
//! which follow the node's [`Resources`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{Config, ConfigError, Problem, Resources, read};

/// The origin of a node's settings, which a reload reads again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The configuration file; `None` if variables have all settings.
    pub file: Option<PathBuf>,
    /// The limits that give defaults.
    pub resources: Resources,
}

impl Source {
    /// A file, for a node that has no limits of its own.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self { file: Some(path.into()), resources: Resources::default() }
    }

    /// Reads the settings. Variables in `environment` override the file, and other variables are ignored.
    ///
    /// Paths are relative to the file's directory, or without a file to the working directory.
    ///
    /// # Errors
    /// See [`ConfigError`]; all mistakes are listed.
    pub fn load(&self, environment: &BTreeMap<String, String>) -> Result<Config, ConfigError> {
        let Some(path) = &self.file else {
            let directory = std::env::current_dir().unwrap_or_default();
            let parsed = self.parse("", &directory, environment);
            return parsed.map_err(|problems| ConfigError::WrongVariables { problems });
        };
        let unreadable = |source| ConfigError::Read { path: path.clone(), source };
        let text = read(path).map_err(unreadable)?;
        // Make all paths absolute: the output of `--check` is then right wherever the file is put.
        let whole = std::path::absolute(path).map_err(unreadable)?;
        self.parse(&text, whole.parent().unwrap_or(Path::new("/")), environment)
            .map_err(|problems| ConfigError::Wrong { path: path.clone(), problems })
    }

    fn parse(
        &self,
        text: &str,
        directory: &Path,
        environment: &BTreeMap<String, String>,
    ) -> Result<Config, Vec<Problem>> {
        let parse = |resources| Config::parse_within(text, directory, environment, resources);
        // A default must not make settings wrong: caches that are set too large for it keep their sizes.
        parse(self.resources).or_else(|_| {
            parse(Resources { memory_bytes: None, host_bytes: None, ..self.resources })
        })
    }
}
