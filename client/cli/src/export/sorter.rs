//! Sorts the lines of an export with limited memory (an external merge sort). When the memory is full, its lines are
//! sorted and written to an unnamed temporary file, as a run. At the end, all runs are merged into the output.
//!
//! Each run is an open file, and the operating system limits the number of open files of a process. Therefore groups of
//! [`RUNS_MERGED`] runs are merged into one run before the end.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use crate::order::Order;

/// A line of an export, and the keys by which it is sorted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    /// The partition key.
    pub(crate) partition: Vec<u8>,
    /// The sort key.
    pub(crate) sort: Vec<u8>,
    /// The text of the line, without a line end.
    pub(crate) text: Vec<u8>,
}

/// Number of runs of the same generation that are merged into one run of the next generation. So the number of open
/// files grows only with the logarithm of the table's size, and each line is written once for each generation.
const RUNS_MERGED: usize = 64;
/// Estimated memory that a line takes beside its bytes.
const LINE_OVERHEAD_BYTES: usize = 96;

impl Line {
    fn size_bytes(&self) -> usize {
        self.partition.len() + self.sort.len() + self.text.len() + LINE_OVERHEAD_BYTES
    }

    fn keys(&self) -> (&[u8], &[u8]) {
        (&self.partition, &self.sort)
    }

    fn write(&self, output: &mut impl Write) -> io::Result<()> {
        for part in [&self.partition, &self.sort, &self.text] {
            output.write_all(&(part.len() as u64).to_le_bytes())?;
            output.write_all(part)?;
        }
        Ok(())
    }

    /// Reads the next line of a run. Returns `None` at the end of the run.
    fn read(input: &mut impl Read) -> io::Result<Option<Self>> {
        let mut length = [0; 8];
        if input.read(&mut length[..1])? == 0 {
            return Ok(None);
        }
        input.read_exact(&mut length[1..])?;
        let partition = read_part(input, length)?;
        input.read_exact(&mut length)?;
        let sort = read_part(input, length)?;
        input.read_exact(&mut length)?;
        let text = read_part(input, length)?;
        Ok(Some(Self { partition, sort, text }))
    }
}

fn read_part(input: &mut impl Read, length: [u8; 8]) -> io::Result<Vec<u8>> {
    let length = u64::from_le_bytes(length);
    let mut part = Vec::new();
    let read = input.take(length).read_to_end(&mut part)?;
    if (read as u64) < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(part)
}

/// Takes lines in any order, and returns them sorted. Lines with equal keys keep their order.
pub(crate) struct Sorter {
    order: Order,
    memory_bytes_max: usize,
    held_bytes: usize,
    held: Vec<Line>,
    /// The runs, in the order in which their lines were added. The generation never increases from one run to the next.
    runs: Vec<Run>,
}

/// Sorted lines in a temporary file.
struct Run {
    file: File,
    /// Number of merges that the lines have gone through.
    generation: u32,
}

impl Sorter {
    /// Creates a sorter that holds at most about `memory_bytes_max` of lines in memory.
    pub(crate) fn new(order: Order, memory_bytes_max: usize) -> Self {
        Self { order, memory_bytes_max, held_bytes: 0, held: Vec::new(), runs: Vec::new() }
    }

    /// Adds a line.
    pub(crate) fn push(&mut self, line: Line) -> io::Result<()> {
        self.held_bytes += line.size_bytes();
        self.held.push(line);
        if self.held_bytes >= self.memory_bytes_max {
            self.spill()?;
        }
        Ok(())
    }

    fn sort_held(&mut self) {
        let order = self.order;
        self.held.sort_by(|a, b| order.compare(a.keys(), b.keys()));
    }

    /// Writes the lines in memory to a temporary file, as a sorted run.
    fn spill(&mut self) -> io::Result<()> {
        self.sort_held();
        let mut output = run_writer()?;
        for line in self.held.drain(..) {
            line.write(&mut output)?;
        }
        self.held_bytes = 0;
        self.runs.push(Run { file: finish_run(output)?, generation: 0 });
        while let Some(first) = self.runs.len().checked_sub(RUNS_MERGED)
            && self.runs[first].generation == self.runs[self.runs.len() - 1].generation
        {
            let generation = self.runs[first].generation + 1;
            let mut output = run_writer()?;
            for line in merge(self.order, self.runs.split_off(first))? {
                line?.write(&mut output)?;
            }
            self.runs.push(Run { file: finish_run(output)?, generation });
        }
        Ok(())
    }

    /// Returns the lines, in order.
    pub(crate) fn finish(mut self) -> io::Result<impl Iterator<Item = io::Result<Line>>> {
        if !self.runs.is_empty() {
            // The lines in memory become the last run. So they are merged like the others, and lines with equal keys
            // keep their order.
            self.spill()?;
        }
        self.sort_held();
        Ok(self.held.into_iter().map(Ok).chain(merge(self.order, self.runs)?))
    }
}

fn run_writer() -> io::Result<BufWriter<File>> {
    Ok(BufWriter::with_capacity(1 << 20, tempfile::tempfile()?))
}

/// Returns the file of a run that was written, ready to be read from its beginning.
fn finish_run(output: BufWriter<File>) -> io::Result<File> {
    let mut file = output.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    Ok(file)
}

/// Returns the lines of the runs, in order.
fn merge(order: Order, runs: Vec<Run>) -> io::Result<impl Iterator<Item = io::Result<Line>>> {
    let mut inputs: Vec<_> = runs.into_iter().map(|run| BufReader::new(run.file)).collect();
    let mut heap = BinaryHeap::with_capacity(inputs.len());
    for (run, input) in inputs.iter_mut().enumerate() {
        heap.extend(Line::read(input)?.map(|line| Head { order, run, line }));
    }
    Ok(std::iter::from_fn(move || {
        let Head { run, line, .. } = heap.pop()?;
        Some(Line::read(&mut inputs[run]).map(|next| {
            heap.extend(next.map(|line| Head { order, run, line }));
            line
        }))
    }))
}

/// The first line of a run that has not been taken yet. [`BinaryHeap`] returns its greatest element first, so
/// the comparison is reversed. Lines with equal keys come from the earliest run first, which keeps their order.
struct Head {
    order: Order,
    run: usize,
    line: Line,
}

impl Ord for Head {
    fn cmp(&self, other: &Self) -> Ordering {
        self.order
            .compare(other.line.keys(), self.line.keys())
            .then_with(|| other.run.cmp(&self.run))
    }
}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Head {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sorted(order: Order, memory_bytes_max: usize, lines: &[Line]) -> Vec<Line> {
        let mut sorter = Sorter::new(order, memory_bytes_max);
        for line in lines {
            sorter.push(line.clone()).expect("temporary files work");
        }
        finished(sorter)
    }

    fn finished(sorter: Sorter) -> Vec<Line> {
        sorter.finish().and_then(Iterator::collect).expect("temporary files work")
    }

    #[test]
    fn many_runs_need_few_files_and_equal_keys_keep_their_order() {
        let line = |number: u64| Line {
            partition: vec![b'a' + (number % 3) as u8],
            sort: Vec::new(),
            text: number.to_be_bytes().to_vec(),
        };
        let count = 3 * (RUNS_MERGED * RUNS_MERGED) as u64 / 2;
        // Each line fills the memory, and becomes a run.
        let mut sorter = Sorter::new(Order::Key, 1);
        for number in 0..count {
            sorter.push(line(number)).expect("temporary files work");
            assert!(sorter.runs.len() < 3 * RUNS_MERGED);
        }
        let mut expected: Vec<Line> = (0..count).map(line).collect();
        expected.sort_by(|a, b| a.partition.cmp(&b.partition));
        assert!(finished(sorter) == expected);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn runs_on_disk_sort_like_memory(
            keys in prop::collection::vec(("[ab]{1,3}", "[ab]{0,2}"), 0..60),
            by_length: bool,
        ) {
            let order = if by_length { Order::Length } else { Order::Key };
            let lines: Vec<_> = keys
                .into_iter()
                .enumerate()
                .map(|(at, (partition, sort))| Line {
                    partition: partition.into_bytes(),
                    sort: sort.into_bytes(),
                    text: at.to_string().into_bytes(),
                })
                .collect();
            let mut expected = lines.clone();
            expected.sort_by(|a, b| order.compare(a.keys(), b.keys()));
            prop_assert_eq!(&sorted(order, usize::MAX, &lines), &expected);
            prop_assert_eq!(&sorted(order, 300, &lines), &expected);
        }
    }
}
