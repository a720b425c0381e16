//! The live view of `quoit top`: problems, request rates, and as many panes as fit on the terminal.

use std::collections::VecDeque;
use std::time::Duration;

use quoit_admin::{ClusterOverview, KnownChanges, count_text};
use quoit_client::Client;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Borders, Paragraph, Row, Sparkline, Table, TableState, Tabs, Wrap};
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::{MissedTickBehavior, interval};

use super::keyboard::{self, Press};
use super::panes::{Pane, Rows, time_text};
use super::sorting::Sorting;
use crate::failure::CommandError;
use crate::terminal::{GAP, fitting_columns, padded, text_width, wrapped};

/// Maximum number of overviews whose request rates are drawn.
const HISTORY_MAX: usize = 300;
/// Maximum number of lines for problems and changes of members. `quoit status` shows all of them.
const NOTICE_LINES_MAX: u16 = 8;
/// Minimum size of a pane when several are shown at once.
const PANE_WIDTH_MIN: u16 = 80;
const PANE_HEIGHT_MIN: u16 = 10;
/// Minimum width of the table of response times. Operations that fail need more.
const TIMES_WIDTH_MIN: usize = 44;
/// Minimum width that must be left beside the times for the chart of the rates.
const CHART_WIDTH_MIN: u16 = 20;
/// Style of the selected pane's title.
const SELECTED_STYLE: Style = Style::new().add_modifier(Modifier::BOLD.union(Modifier::REVERSED));

/// Shows the live view until the user quits.
pub(super) async fn run(
    client: &Client,
    patience: Duration,
    every: Duration,
) -> Result<(), CommandError> {
    let mut terminal = ratatui::try_init().map_err(CommandError::output)?;
    let ended = show(&mut terminal, client, patience, every).await;
    ratatui::restore();
    ended
}

async fn show(
    terminal: &mut ratatui::DefaultTerminal,
    client: &Client,
    patience: Duration,
    every: Duration,
) -> Result<(), CommandError> {
    let mut presses = keyboard::read_presses();
    let mut overviews = fetch_overviews(client.clone(), patience, every);
    let mut screen = Screen::default();
    loop {
        terminal.draw(|frame| screen.draw(frame)).map_err(CommandError::output)?;
        tokio::select! {
            press = presses.recv() => match press {
                Some(Ok(Press::Quit)) | None => return Ok(()),
                Some(Ok(press)) => screen.on_press(press),
                Some(Err(error)) => return Err(CommandError::output(error)),
            },
            Some(overview) = overviews.recv() => screen.on_overview(overview),
        }
    }
}

/// Fetches an overview at each interval, until the receiver is dropped.
fn fetch_overviews(
    client: Client,
    patience: Duration,
    every: Duration,
) -> Receiver<ClusterOverview> {
    let (sender, overviews) = channel(1);
    tokio::spawn(async move {
        let (mut ticks, mut changes) = (interval(every), KnownChanges::default());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let overview = ClusterOverview::fetch(&client, patience, &mut changes).await;
            if sender.send(overview).await.is_err() {
                return;
            }
        }
    });
    overviews
}

/// The state of the live view.
#[derive(Default)]
struct Screen {
    overview: Option<ClusterOverview>,
    /// Requests per second at each overview, the newest last.
    history: VecDeque<u64>,
    /// Index of the selected pane in [`Pane::ALL`].
    pane: usize,
    sorting: Sorting,
    table: TableState,
    is_paused: bool,
}

impl Screen {
    fn on_overview(&mut self, overview: ClusterOverview) {
        if self.is_paused {
            return;
        }
        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        let rate = overview.operations.iter().map(|operation| operation.per_second).sum();
        self.history.push_back(rate);
        self.overview = Some(overview);
    }

    fn on_press(&mut self, press: Press) {
        match press {
            Press::Pane(pane) if pane < Pane::ALL.len() => self.select_pane(pane),
            Press::NextPane => self.select_pane((self.pane + 1) % Pane::ALL.len()),
            Press::NextColumn => {
                if let Some(overview) = &self.overview {
                    let rows = Pane::ALL[self.pane].rows(overview);
                    self.sorting.next_column(self.pane, &rows);
                }
            }
            Press::ReverseOrder => self.sorting.reverse(self.pane),
            Press::Pause => self.is_paused = !self.is_paused,
            Press::Up => self.table.select_previous(),
            Press::Down => self.table.select_next(),
            Press::Pane(_) | Press::Redraw | Press::Quit => {}
        }
    }

    fn select_pane(&mut self, pane: usize) {
        self.pane = pane;
        self.table = TableState::default();
    }

    fn draw(&mut self, frame: &mut Frame<'_>) {
        // Take the overview out of `self`, because drawing needs `self` mutably. It is put back at the end.
        let Some(overview) = self.overview.take() else {
            frame.render_widget(Paragraph::new("asking all nodes ..."), frame.area());
            return;
        };
        let width = usize::from(frame.area().width.max(1));
        let notices = notice_lines(&overview, width);
        let lines = notices.iter().map(|line| line.width().div_ceil(width)).sum::<usize>();
        let lines = u16::try_from(lines).unwrap_or(u16::MAX).min(NOTICE_LINES_MAX);
        let [head, notice, rates, tabs, table, keys] = Layout::vertical([
            Constraint::Length(1),
            Constraint::Length(lines),
            Constraint::Length(6),
            Constraint::Length(2),
            Constraint::Min(3),
            Constraint::Length(1),
        ])
        .areas(frame.area());
        frame.render_widget(self.head(&overview), head);
        frame.render_widget(Paragraph::new(notices).wrap(Wrap { trim: false }), notice);
        self.draw_rates(frame, rates, &overview);
        let mut first = 0;
        for (titles, line) in tab_lines(self.pane, tabs.width).into_iter().zip(tabs.rows()) {
            let selected = self.pane.checked_sub(first).filter(|at| *at < titles.len());
            first += titles.len();
            let tabs = Tabs::new(titles).select(selected).highlight_style(SELECTED_STYLE);
            frame.render_widget(tabs, line);
        }
        self.draw_panes(frame, table, &overview);
        let words = "1-8 Tab  pane   s  sort   r  reverse   p  pause   q  quit";
        frame.render_widget(Line::from(words).dim(), keys);
        self.overview = Some(overview);
    }

    fn head(&self, overview: &ClusterOverview) -> Line<'static> {
        let (answered, all) = (overview.view.answers.len(), overview.record().members.len());
        let nodes = format!("{answered} of {all} nodes");
        let nodes = if answered == all { nodes.green() } else { nodes.red() };
        let rate = self.history.back().copied().unwrap_or(0);
        let mut head = vec![
            "quoit".bold(),
            format!("  cluster {:.8}  ", overview.record().cluster.to_string()).dim(),
            nodes,
            format!("  {} requests/s", count_text(rate)).bold(),
        ];
        if self.is_paused {
            head.push("  paused".yellow());
        }
        Line::from(head)
    }

    /// Draws the rate of requests over the last overviews, and the response times.
    fn draw_rates(&self, frame: &mut Frame<'_>, area: Rect, overview: &ClusterOverview) {
        let row = |operation: &quoit_protocol::activity::OperationActivity| {
            let time = |micros| if micros == 0 { "-".to_owned() } else { time_text(micros) };
            let failed = operation.failed_per_second;
            let failed =
                if failed > 0 { format!(" {failed} not done").red() } else { Span::default() };
            Line::from(vec![
                format!("{:<7}{:>9}/s", operation.name, count_text(operation.per_second)).into(),
                format!("{:>9}{:>9}", time(operation.p50_us), time(operation.p99_us)).into(),
                failed,
            ])
        };
        let lines: Vec<Line<'_>> = overview.operations.iter().map(row).collect();
        let widest = lines.iter().map(Line::width).max().unwrap_or(0).max(TIMES_WIDTH_MIN);
        let beside = area.width.saturating_sub(u16::try_from(widest).unwrap_or(u16::MAX));
        let chart_width = if beside < CHART_WIDTH_MIN { 0 } else { beside };
        let [chart, times] =
            Layout::horizontal([Constraint::Length(chart_width), Constraint::Min(0)]).areas(area);
        let width = usize::from(chart.width.saturating_sub(2)).min(self.history.len());
        let shown: Vec<u64> = self.history.range(self.history.len() - width..).copied().collect();
        let most = shown.iter().max().copied().unwrap_or(0);
        let title = format!(" requests/s, at most {} ", count_text(most));
        let chart_block = Block::new().borders(Borders::TOP).title(title).dim();
        let line = Sparkline::default().data(shown).style(Style::new().fg(Color::Cyan));
        frame.render_widget(line.block(chart_block), chart);
        let block =
            Block::new().borders(Borders::TOP).title("       done      p50      p99 ").dim();
        frame.render_widget(Paragraph::new(lines).block(block), times);
    }

    /// Draws the selected pane, and its neighbours if there is room for them.
    fn draw_panes(&mut self, frame: &mut Frame<'_>, area: Rect, overview: &ClusterOverview) {
        let places = pane_areas(area);
        if let [place] = places[..] {
            self.draw_table(frame, place, self.pane, overview);
            return;
        }
        // Panes are shown in fixed groups, so a pane keeps its place when another one is selected.
        let first = self.pane - self.pane % places.len();
        for (pane, place) in (first..Pane::ALL.len()).zip(places) {
            let style = if pane == self.pane { SELECTED_STYLE } else { Style::new() };
            let title = format!(" {} {} ", pane + 1, Pane::ALL[pane].title());
            let block = Block::new().borders(Borders::TOP).title(Span::styled(title, style));
            let inside = block.inner(place);
            frame.render_widget(block, place);
            self.draw_table(frame, inside, pane, overview);
        }
    }

    fn draw_table(
        &mut self,
        frame: &mut Frame<'_>,
        area: Rect,
        at: usize,
        overview: &ClusterOverview,
    ) {
        let pane = Pane::ALL[at];
        let mut rows = pane.rows(overview);
        if rows.rows.is_empty() {
            frame.render_widget(Line::from(pane.text_if_empty(overview)).dim(), area);
            return;
        }
        self.sorting.apply(at, &mut rows);
        let table = table(&rows, self.sorting.of(at), area.width);
        if at == self.pane {
            frame.render_stateful_widget(table, area, &mut self.table);
        } else {
            frame.render_widget(table, area);
        }
    }
}

/// Returns the areas for panes: as many as have the minimum size, in reading order. At least one.
fn pane_areas(area: Rect) -> Vec<Rect> {
    let count = Pane::ALL.len();
    let across = usize::from(area.width / PANE_WIDTH_MIN).clamp(1, 2);
    let down = usize::from(area.height / PANE_HEIGHT_MIN).clamp(1, count.div_ceil(across));
    let rows = Layout::vertical(vec![Constraint::Fill(1); down]).split(area);
    let cells = Layout::horizontal(vec![Constraint::Fill(1); across]).spacing(2);
    rows.iter().flat_map(|row| cells.split(*row).to_vec()).take(count).collect()
}

/// Returns the titles of the panes, in one line or in two. On a narrow terminal, only the selected one has its name.
fn tab_lines(selected: usize, width: u16) -> Vec<Vec<String>> {
    let titles: Vec<String> = Pane::ALL
        .iter()
        .enumerate()
        .map(|(at, pane)| format!("{} {}", at + 1, pane.title()))
        .collect();
    // Each title has a blank on both sides, and a line between it and the next one.
    let fits = |line: &[String]| {
        line.iter().map(|title| text_width(title) + 3).sum::<usize>() - 1 <= usize::from(width)
    };
    for length in [titles.len(), titles.len().div_ceil(2)] {
        if titles.chunks(length).all(fits) {
            return titles.chunks(length).map(<[String]>::to_vec).collect();
        }
    }
    let short =
        |(at, title): (usize, String)| if at == selected { title } else { (at + 1).to_string() };
    vec![titles.into_iter().enumerate().map(short).collect()]
}

/// Returns the problems in red, each with its advice below, and then the changes of members. Texts that are wider than
/// `width` are broken between words.
fn notice_lines(overview: &ClusterOverview, width: usize) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    let mut add = |text: &str, style: Style| {
        let text = wrapped(text, width);
        lines.extend(text.lines().map(|line| Line::styled(line.to_owned(), style)));
    };
    for problem in overview.view.problems() {
        add(&problem.what, Style::new().red());
        if let Some(remedy) = problem.remedy {
            add(&format!("  -> {remedy}"), Style::new().dim());
        }
    }
    // The indented lines are about single members. The pane of repair has these.
    let changes = overview.view.changes.render();
    for change in changes.lines().filter(|line| !line.starts_with(' ')) {
        add(change, Style::new().cyan());
    }
    lines
}

/// Returns the columns of a table that fit into a width, each as wide as its content. The heading of the sorted
/// column has a mark.
fn table(rows: &Rows, sorted: Option<(usize, bool)>, width: u16) -> Table<'static> {
    let heading = |at: usize| {
        let mark = match sorted {
            Some((column, is_descending)) if column == at => {
                if is_descending {
                    " v"
                } else {
                    " ^"
                }
            }
            Some(_) | None => "",
        };
        format!("{}{mark}", rows.headings[at])
    };
    let headings: Vec<String> = (0..rows.headings.len()).map(heading).collect();
    let widths: Vec<usize> = (0..headings.len())
        .map(|column| {
            let cells = rows.rows.iter().map(|row| text_width(&row[column].text));
            cells.chain([text_width(&headings[column])]).max().unwrap_or(0)
        })
        .collect();
    let columns = fitting_columns(&widths, rows.expendable, usize::from(width));
    let aligned =
        |column: usize, text: &str| padded(text, widths[column], rows.numeric.contains(&column));
    let header = Row::new(columns.iter().map(|column| aligned(*column, &headings[*column])));
    let body = rows.rows.iter().map(|row| {
        let cells = columns.iter().map(|column| aligned(*column, &row[*column].text));
        let is_unreachable =
            row.iter().any(|cell| matches!(cell.text.as_str(), "down" | "no answer"));
        let row = Row::new(cells.collect::<Vec<_>>());
        if is_unreachable { row.style(Style::new().fg(Color::Red)) } else { row }
    });
    let constraints = columns
        .iter()
        .map(|column| Constraint::Length(u16::try_from(widths[*column]).unwrap_or(u16::MAX)));
    Table::new(body, constraints)
        .header(header.style(Style::new().add_modifier(Modifier::BOLD)))
        .column_spacing(GAP as u16)
        .row_highlight_style(Style::new().add_modifier(Modifier::REVERSED))
}

#[cfg(test)]
mod tests {
    use quoit_admin::Changes;
    use quoit_admin::sample::{self, overview};
    use quoit_ring::layout::Layout;
    use quoit_ring::{ClusterRecord, NodeId};
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    fn drawn(screen: &mut Screen) -> String {
        drawn_on(screen, 120, 30)
    }

    fn drawn_on(screen: &mut Screen, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| screen.draw(frame)).unwrap();
        terminal.backend().to_string()
    }

    #[test]
    fn problems_come_first_and_keys_select_the_panes() {
        let mut screen = Screen::default();
        assert!(drawn(&mut screen).contains("asking all nodes"));
        screen.on_overview(overview());
        let text = drawn(&mut screen);
        assert!(text.contains("2 of 3 nodes") && text.contains("2,460 requests/s"), "{text}");
        let place = |of: &str| text.find(of).unwrap_or_else(|| panic!("no {of:?}:\n{text}"));
        assert!(place("n3 is down") < place("1 nodes"), "{text}");
        assert!(text.contains("local/rack2") && !text.contains("alice"), "{text}");
        screen.on_press(Press::Pane(2));
        assert!(drawn(&mut screen).contains("alice"));
        screen.on_press(Press::NextPane);
        assert!(drawn(&mut screen).contains("1m1s ago"));
        screen.on_press(Press::NextColumn);
        assert!(drawn(&mut screen).contains("TABLE ^"));
        screen.on_press(Press::Pane(8));
        screen.on_press(Press::Pause);
        assert!(drawn(&mut screen).contains("paused"));
    }

    #[test]
    fn at_80_columns_whole_columns_are_missing_and_no_value_is_cut() {
        let mut screen = Screen::default();
        screen.on_overview(overview());
        let text = drawn_on(&mut screen, 80, 24);
        let (heading, node) = ("NODE  STATE    OPS/S  GET P99", "n1    serving  1,230  1.25 ms");
        assert!(text.contains(heading) && text.contains(node), "{text}");
        assert!(text.contains("80.0 MiB  3.0 MiB") && !text.contains("ZONE"), "{text}");
        assert!(text.contains("6 repair") && text.contains("8 dead rows"), "{text}");
        let text = drawn_on(&mut screen, 55, 24);
        assert!(text.contains("1 nodes") && !text.contains("repair"), "{text}");
        assert!(text.contains("300 us  1.25 ms"), "{text}");
    }

    #[test]
    fn long_advice_continues_below_its_beginning() {
        let mut screen = Screen::default();
        screen.on_overview(overview());
        let text = drawn_on(&mut screen, 80, 24);
        let mut lines = text.lines().skip_while(|line| !line.contains("  -> if it has stopped"));
        let below = lines.nth(1).unwrap_or_default().trim_start_matches('"');
        assert_eq!(below.len() - below.trim_start().len(), "  -> ".len(), "{text}");
    }

    #[test]
    fn a_running_plan_is_shown_above_the_panes() {
        let mut overview = overview();
        let layout = Layout { joining: vec![NodeId(3)], ..Layout::default() };
        let record = ClusterRecord { layout: Some(layout), ..sample::record() };
        overview.view.changes = Changes::of(&record);
        let mut screen = Screen::default();
        screen.on_overview(overview);
        let text = drawn(&mut screen);
        let plan = text.find("running plan: n3 joins; moves left: 0");
        assert!(plan.is_some() && plan < text.find("1 nodes"), "{text}");
    }

    #[test]
    fn a_large_terminal_shows_all_panes_at_once() {
        let mut screen = Screen::default();
        screen.on_overview(overview());
        let text = drawn_on(&mut screen, 200, 60);
        for of_a_pane in
            ["local/rack2", "NOT DONE/S", "COORDINATED BY", "1m1s ago", "no request took"]
        {
            assert!(text.contains(of_a_pane), "{of_a_pane}:\n{text}");
        }
        // Panes one below the other do not all fit. Selecting one of the last shows the second group.
        let text = drawn_on(&mut screen, 100, 60);
        assert!(text.contains("local/rack2") && !text.contains("no request took"), "{text}");
        screen.on_press(Press::Pane(5));
        let text = drawn_on(&mut screen, 100, 60);
        assert!(!text.contains("local/rack2") && text.contains("no request took"), "{text}");
    }

    #[test]
    fn terminals_of_any_size_are_drawn() {
        let mut screen = Screen::default();
        screen.on_overview(overview());
        for (width, height) in [(1, 1), (20, 5), (400, 3)] {
            let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
            terminal.draw(|frame| screen.draw(frame)).unwrap();
        }
    }
}
