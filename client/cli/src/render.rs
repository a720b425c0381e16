//! Formats tables that fit the terminal.

use std::net::SocketAddr;

use comfy_table::{CellAlignment, Table, presets};
use quoit_admin::safe_text;
use quoit_ring::{ClusterRecord, NodeId, Zone};

use crate::terminal::{self, text_width};

/// One line of the table of nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRow {
    /// The node.
    pub id: NodeId,
    /// The address at which peers and clients reach the node.
    pub address: SocketAddr,
    /// The datacenter and rack of the node.
    pub zone: Zone,
    /// Number of virtual nodes that the node owns.
    pub vnodes_owned: usize,
    /// The state of the node in one or two words, such as `serving`.
    pub state: String,
}

/// Returns a row for each member of a record. `state` returns the state of a member.
pub fn node_rows(record: &ClusterRecord, state: impl Fn(NodeId) -> String) -> Vec<NodeRow> {
    record
        .members
        .iter()
        .map(|member| NodeRow {
            id: member.id,
            address: member.address,
            zone: member.zone.clone(),
            vnodes_owned: record.owned_vnodes(member.id),
            state: state(member.id),
        })
        .collect()
}

/// Returns the table of nodes: id, address, zone, number of owned virtual nodes, and state. Ends with a line
/// end.
pub fn render_nodes_table(rows: &[NodeRow]) -> String {
    let mut table = Grid::new(&["NODE", "ADDRESS", "ZONE", "VNODES", "STATE"], &[3]);
    for row in rows {
        table.row([
            row.id.to_string(),
            row.address.to_string(),
            row.zone.to_string(),
            row.vnodes_owned.to_string(),
            row.state.clone(),
        ]);
    }
    table.render()
}

/// A table without borders. The columns are as wide as their content, and the headings are in capitals. On a
/// terminal, columns that do not fit are left out.
pub struct Grid {
    headings: Vec<String>,
    numeric: Vec<usize>,
    expendable: Vec<usize>,
    rows: Vec<Vec<String>>,
}

impl Grid {
    /// Creates a table with these headings. The columns in `numeric` are aligned to the right.
    pub fn new(headings: &[&str], numeric: &[usize]) -> Self {
        Self {
            headings: headings.iter().map(|heading| (*heading).to_owned()).collect(),
            numeric: numeric.to_vec(),
            expendable: Vec::new(),
            rows: Vec::new(),
        }
    }

    /// Sets the columns that a narrow terminal does without, the least important one first. If they are not
    /// enough, the last columns are left out too.
    pub fn expendable(self, columns: &[usize]) -> Self {
        Self { expendable: columns.to_vec(), ..self }
    }

    /// Adds a row. It must have as many cells as there are headings. Control characters in them are escaped.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| safe_text(&cell).into_owned()).collect());
    }

    /// Returns the table's lines. `comfy_table` puts a blank before each cell and pads the last one; those
    /// blanks are removed at both ends of a line.
    pub fn render(&self) -> String {
        self.render_within(terminal::output_width())
    }

    fn render_within(&self, width: Option<usize>) -> String {
        let columns = match width {
            Some(width) => terminal::fitting_columns(&self.widths(), &self.expendable, width),
            None => (0..self.headings.len()).collect(),
        };
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(columns.iter().map(|column| &self.headings[*column]));
        for (place, column) in columns.iter().enumerate() {
            if self.numeric.contains(column)
                && let Some(column) = table.column_mut(place)
            {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        for row in &self.rows {
            table.add_row(columns.iter().map(|column| &row[*column]));
        }
        let lines = table.lines();
        lines
            .map(|line| format!("{}\n", line.strip_prefix(' ').unwrap_or(&line).trim_end()))
            .collect()
    }

    /// Returns the width of each column.
    fn widths(&self) -> Vec<usize> {
        let width = |column: usize| {
            let cells = self.rows.iter().map(|row| &row[column]);
            let texts = cells.chain([&self.headings[column]]);
            texts.map(|text| text_width(text)).max().unwrap_or(0)
        };
        (0..self.headings.len()).map(width).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_table_is_golden() {
        let row = |id, state: &str| NodeRow {
            id: NodeId(id),
            address: SocketAddr::from(([127, 0, 0, 1], 7_400 + u16::try_from(id).expect("small"))),
            zone: Zone { datacenter: "local".into(), rack: format!("rack{id}") },
            vnodes_owned: 1_024,
            state: state.into(),
        };
        assert_eq!(
            render_nodes_table(&[row(1, "serving"), row(12, "down")]),
            "NODE  ADDRESS         ZONE          VNODES  STATE\n\
             n1    127.0.0.1:7401  local/rack1     1024  serving\n\
             n12   127.0.0.1:7412  local/rack12    1024  down\n"
        );
    }

    #[test]
    fn a_narrow_terminal_gets_whole_columns_only() {
        let mut grid = Grid::new(&["NAME", "KEYS", "BYTES", "NODES"], &[1, 2]).expendable(&[2]);
        grid.row(["東京", "7", "1.5 KiB", "n1 n2"].map(str::to_owned));
        grid.row(["carts", "1,200", "2.0 MiB", "n3"].map(str::to_owned));
        assert_eq!(
            grid.render_within(Some(28)),
            "NAME    KEYS    BYTES  NODES\n\
             東京       7  1.5 KiB  n1 n2\n\
             carts  1,200  2.0 MiB  n3\n"
        );
        assert_eq!(
            grid.render_within(Some(27)),
            "NAME    KEYS  NODES\n\
             東京       7  n1 n2\n\
             carts  1,200  n3\n"
        );
        assert_eq!(grid.render_within(Some(3)), "NAME\n東京\ncarts\n");
    }
}
