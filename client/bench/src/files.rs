//! Writes the files of `--output DIR`: `result.json`, and for each run the percentiles by kind of operation
//! (`.hgrm`), the intervals (`.hlog`) and plots. If there are several runs, each has a folder.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use quoit_cli::CommandError;

use crate::document::Document;
use crate::measured::histogram;
use crate::percentiles::percentile_output;
use crate::plots;
use crate::results::Results;

const RESULT: &str = "result.json";
/// Name of the result until it is complete. Then the file is renamed, so `result.json` is never incomplete.
const RESULT_PARTIAL: &str = "result.json.partial";
/// Divisor for the interval log's column of maxima, which is in milliseconds.
const MAX_VALUE_DIVISOR: f64 = 1_000.0;

/// The directory of the results.
#[derive(Debug)]
pub(crate) struct Files {
    directory: PathBuf,
    has_folders: bool,
}

impl Files {
    /// Creates the directory, and checks that it can be written, before anything is measured.
    pub(crate) fn prepare(directory: &Path, runs: u16) -> Result<Self, CommandError> {
        let result = directory.join(RESULT);
        if result.exists() {
            return Err(CommandError::BadInput(format!(
                "{} is there already: choose another --output",
                result.display()
            )));
        }
        let files = Self { directory: directory.to_owned(), has_folders: runs > 1 };
        fs::create_dir_all(directory).map_err(|error| write_error(directory, &error))?;
        files.write(&directory.join(RESULT_PARTIAL), "")?;
        Ok(files)
    }

    /// Writes the results of one run, as logs and plots.
    pub(crate) fn write_run(
        &self,
        run: u16,
        results: &Results,
        started: SystemTime,
        title: &str,
    ) -> Result<(), CommandError> {
        let folder = match self.has_folders {
            true => self.directory.join(format!("run-{}", run + 1)),
            false => self.directory.clone(),
        };
        fs::create_dir_all(&folder).map_err(|error| write_error(&folder, &error))?;
        for kind in &results.kinds {
            let path = folder.join(format!("{}.hgrm", kind.name));
            self.write(&path, &percentile_output(&kind.latencies))?;
        }
        let path = folder.join("intervals.hlog");
        let log = interval_log(results, started).map_err(|error| write_error(&path, &error))?;
        self.write(&path, &log)?;
        self.write(&folder.join("throughput.svg"), &plots::throughput(results, title)?)?;
        self.write(&folder.join("latency.svg"), &plots::latency(results, title)?)
    }

    /// Writes `result.json`, and returns its path.
    pub(crate) fn write_result(&self, document: &Document) -> Result<PathBuf, CommandError> {
        let partial = self.directory.join(RESULT_PARTIAL);
        let path = self.directory.join(RESULT);
        let text = serde_json::to_string_pretty(document)
            .map_err(|error| CommandError::NotDone(format!("{}: {error}", path.display())))?;
        self.write(&partial, &text)?;
        fs::rename(&partial, &path).map_err(|error| write_error(&path, &error))?;
        Ok(path)
    }

    fn write(&self, path: &Path, text: &str) -> Result<(), CommandError> {
        fs::write(path, text).map_err(|error| write_error(path, &error))
    }
}

fn write_error(path: &Path, error: &io::Error) -> CommandError {
    CommandError::NotDone(format!("{} cannot be written: {error}", path.display()))
}

/// Returns the intervals as an HdrHistogram log, in which each kind of operation has a tag.
fn interval_log(results: &Results, started: SystemTime) -> Result<String, io::Error> {
    let to_io_error = |error: &dyn std::fmt::Debug| io::Error::other(format!("{error:?}"));
    let mut bytes = Vec::new();
    let mut serializer = V2DeflateSerializer::new();
    let mut writer = IntervalLogWriterBuilder::new()
        .add_comment("[latencies in microseconds; maxima in milliseconds]")
        .with_start_time(started)
        .with_base_time(started)
        .with_max_value_divisor(MAX_VALUE_DIVISOR)
        .begin_log_with(&mut bytes, &mut serializer)?;
    for interval in &results.series {
        for kind in &interval.kinds {
            let mut latencies = histogram();
            kind.latencies.add_to(&mut latencies).map_err(|error| to_io_error(&error))?;
            let begins = Duration::from_secs_f64(interval.begins_s);
            let length = Duration::from_secs_f64(interval.seconds);
            writer
                .write_histogram(&latencies, begins, length, Tag::new(kind.name))
                .map_err(|error| to_io_error(&error))?;
        }
    }
    String::from_utf8(bytes).map_err(|error| to_io_error(&error))
}

#[cfg(test)]
mod tests {
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

    use super::*;
    use crate::document::tests::document;
    use crate::results::tests::measured;

    #[test]
    fn each_run_has_its_files_and_earlier_results_are_not_overwritten() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let directory = folder.path().join("made/when/missing");
        let files = Files::prepare(&directory, 2).expect("it can be made");
        let results = Results::new(&[measured()], 1_000, false).expect("packed here");
        for run in 0..2 {
            files.write_run(run, &results, SystemTime::UNIX_EPOCH, "a").expect("written");
        }
        let path = files.write_result(&document(2)).expect("written");
        assert_eq!(Document::read(&path).expect("as written"), document(2));
        for name in
            ["get.hgrm", "put.hgrm", "all.hgrm", "intervals.hlog", "throughput.svg", "latency.svg"]
        {
            assert!(directory.join("run-2").join(name).is_file(), "{name}");
        }
        assert!(!directory.join(RESULT_PARTIAL).exists());
        let error = Files::prepare(&directory, 1).expect_err("there is a result");
        assert!(matches!(error, CommandError::BadInput(_)));
    }

    #[test]
    fn a_directory_that_cannot_be_created_is_an_error_before_the_measurement() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let file = folder.path().join("file");
        fs::write(&file, "").expect("the directory is there");
        let error = Files::prepare(&file.join("below"), 1).expect_err("a file is no directory");
        assert!(error.to_string().contains("cannot be written"), "{error}");
    }

    #[test]
    fn the_interval_log_can_be_read_by_the_histogram_library() {
        let results = Results::new(&[measured()], 1_000, false).expect("packed here");
        let log = interval_log(&results, SystemTime::UNIX_EPOCH).expect("memory takes it");
        let tags: Vec<String> = IntervalLogIterator::new(log.as_bytes())
            .filter_map(|entry| match entry.expect("a good line") {
                LogEntry::Interval(it) => Some(it.tag().expect("tagged").as_str().to_owned()),
                _ => None,
            })
            .collect();
        assert_eq!(tags, ["get", "put"]);
    }
}
