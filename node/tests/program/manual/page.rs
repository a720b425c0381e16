//! Reads the parts of a Markdown page that the tests check.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

pub(super) struct Page {
    pub(super) path: PathBuf,
    pub(super) text: String,
}

/// A fenced block.
pub(super) struct Block {
    pub(super) language: String,
    /// The text of the HTML comment before the block, which says how the block is tested.
    pub(super) marker: Option<String>,
    /// The lines, without the indentation of the fence.
    pub(super) lines: Vec<String>,
}

impl Page {
    pub(super) fn read(path: PathBuf) -> Self {
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        Self { path, text }
    }

    pub(super) fn blocks(&self) -> Vec<Block> {
        self.split().1
    }

    /// The targets of links and pictures.
    pub(super) fn links(&self) -> Vec<String> {
        let prose = self.split().0.join("\n");
        let outside_code: String = prose.split('`').step_by(2).collect();
        let targets = outside_code.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
        targets.map(|(target, _)| target.to_owned()).collect()
    }

    /// The texts between backquotes.
    pub(super) fn code_spans(&self) -> Vec<String> {
        self.split().0.join("\n").split('`').skip(1).step_by(2).map(str::to_owned).collect()
    }

    /// The anchors that GitHub gives the headings.
    pub(super) fn anchors(&self) -> BTreeSet<String> {
        let mut anchors = BTreeSet::new();
        for line in self.split().0.into_iter().filter(|line| line.starts_with('#')) {
            let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            let plain = heading.replace(|it: char| !it.is_alphanumeric() && !"-_".contains(it), "");
            let numbered = (1..).map(|number| format!("{plain}-{number}"));
            let free = [plain.clone()].into_iter().chain(numbered).find(|it| !anchors.contains(it));
            anchors.extend(free);
        }
        anchors
    }

    /// The lines outside of blocks, and the blocks.
    fn split(&self) -> (Vec<&str>, Vec<Block>) {
        let (mut prose, mut blocks) = (Vec::new(), Vec::new());
        let mut marker = None;
        let mut lines = self.text.lines();
        while let Some(line) = lines.next() {
            let text = line.trim();
            if let Some(language) = text.strip_prefix("```") {
                let indentation = line.len() - line.trim_start().len();
                let inside = lines.by_ref().take_while(|line| line.trim() != "```");
                let lines =
                    inside.map(|it| it.get(indentation..).unwrap_or("").to_owned()).collect();
                blocks.push(Block { language: language.to_owned(), marker: marker.take(), lines });
            } else if !text.is_empty() {
                let comment = text.strip_prefix("<!--").and_then(|rest| rest.strip_suffix("-->"));
                marker = comment.map(|comment| comment.trim().to_owned());
                prose.push(line);
            }
        }
        (prose, blocks)
    }
}
