//! Tables with aligned columns and without borders. On a terminal they fit its width and states are
//! coloured. A pipe or a file gets every character.

use super::fit::{Column, Cut, GAP, cut, fit};
use super::screen::Screen;
use super::visible::visible;

/// Content of a column, marked by the first character of its heading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Names and IDs, without a mark.
    Name,
    /// `>`: numbers, aligned to the right and never cut.
    Number,
    /// `?`: numbers that are details. Their column is left out on a narrow terminal.
    Detail,
    /// `~`: free text, cut first.
    Text,
    /// `<`: free text that is shortened before any column is left out.
    Excerpt,
    /// `=`: text that often is the same in all rows. A narrow terminal then leaves the column out.
    Shared,
    /// `*`: states, coloured and never cut.
    State,
    /// `!`: text with a fault, which is never cut. Numbers and other text are left out for it.
    Fault,
}

impl Kind {
    /// The kind of a heading, and the heading without its mark.
    fn of(heading: &str) -> (Self, &str) {
        [
            ('>', Self::Number),
            ('?', Self::Detail),
            ('~', Self::Text),
            ('<', Self::Excerpt),
            ('=', Self::Shared),
            ('*', Self::State),
            ('!', Self::Fault),
        ]
        .into_iter()
        .find_map(|(mark, kind)| Some((kind, heading.strip_prefix(mark)?)))
        .unwrap_or((Self::Name, heading))
    }
}

/// Whether the text is printable ASCII, which needs no copy. A report can have a million cells.
fn is_plain(text: &str) -> bool {
    let mut rest = text.as_bytes();
    while let [b' '..=b'~', tail @ ..] = rest {
        rest = tail;
    }
    rest.is_empty()
}

fn width_of(cell: &str) -> usize {
    if is_plain(cell) { cell.len() } else { cell.chars().count() }
}

/// A table with headings.
#[derive(Debug)]
pub struct Table {
    kinds: Vec<Kind>,
    /// The headings, then the rows.
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with these headings. A heading can begin with a mark: `>` for numbers, which are
    /// aligned to the right, `?` for numbers that a narrow terminal leaves out, `~` for free text,
    /// which is cut first on a narrow terminal, `=` for text that is left out there if all rows have
    /// the same, `*` for states, which are coloured, and `!` for text with a fault, which is never cut.
    #[must_use]
    pub fn new(headings: &[&str]) -> Self {
        let (kinds, head): (Vec<Kind>, Vec<&str>) = headings.iter().map(|heading| Kind::of(heading)).unzip();
        Self { kinds, rows: vec![head.into_iter().map(str::to_owned).collect()] }
    }

    /// Adds a row; an empty cell is shown as `-`. Control characters are escaped.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let mut cells = Vec::from_iter(cells);
        for cell in &mut cells {
            if cell.is_empty() {
                cell.push('-');
            } else if !is_plain(cell) {
                *cell = visible(cell);
            }
        }
        self.rows.push(cells);
    }

    /// Formats the table for stdout, with two spaces between columns and none after the last.
    #[must_use]
    pub fn render(&self) -> String {
        self.render_on(Screen::stdout())
    }

    /// As [`Self::render`], for any screen.
    #[must_use]
    pub fn render_on(&self, screen: Screen) -> String {
        let mut columns: Vec<Column> = (0..self.kinds.len()).map(|at| self.column(at)).collect();
        if let Some(width) = screen.width {
            fit(&mut columns, width);
        }
        let spaces = " ".repeat(columns.iter().map(|column| column.width).fold(GAP, usize::max));
        let gap = &spaces[..GAP];
        let mut out = String::new();
        let mut line = String::new();
        for (number, row) in self.rows.iter().enumerate() {
            line.clear();
            for ((cell, column), kind) in row.iter().zip(&columns).zip(&self.kinds) {
                if !column.shown {
                    continue;
                }
                if !line.is_empty() {
                    line.push_str(gap);
                }
                // Counted before the colour is added, so that escape codes do not shift columns.
                let length = width_of(cell);
                let pad = &spaces[..column.width.saturating_sub(length)];
                let cell = if length > column.width { &cut(cell, column.width) } else { cell };
                match kind {
                    Kind::Number | Kind::Detail => line = line + pad + cell.as_str(),
                    Kind::State if number > 0 => line = line + screen.state(cell).as_str() + pad,
                    _ => line = line + cell.as_str() + pad,
                }
            }
            out.push_str(line.trim_end());
            out.push('\n');
        }
        let left_out: Vec<&str> = self.rows[0]
            .iter()
            .zip(&columns)
            .filter(|(_, column)| !column.shown && !column.empty)
            .map(|(heading, _)| heading.as_str())
            .collect();
        if !left_out.is_empty() {
            out.push_str(&format!("columns left out: {}\n", left_out.join(", ")));
        }
        out
    }

    fn column(&self, at: usize) -> Column {
        let cells = || self.rows.iter().filter_map(|row| row.get(at));
        Column {
            width: cells().map(|cell| width_of(cell)).max().unwrap_or(0),
            heading: cells().next().map_or(0, |heading| heading.chars().count()),
            cut: match self.kinds[at] {
                Kind::Fault => Cut::Never,
                // The first column names the row.
                Kind::Number | Kind::Text | Kind::Shared if at > 0 && self.kinds.contains(&Kind::Fault) => {
                    Cut::Whole
                }
                Kind::Shared if cells().skip(1).all(|cell| Some(cell) == cells().nth(1)) => Cut::Whole,
                Kind::Text | Kind::Shared => Cut::First,
                Kind::Excerpt => Cut::Excerpt,
                Kind::Name => Cut::Last,
                Kind::Number | Kind::State => Cut::Never,
                Kind::Detail => Cut::Whole,
            },
            empty: self.rows.len() > 1 && cells().skip(1).all(|cell| matches!(cell.as_str(), "-" | "n/a")),
            shown: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tasks() -> Table {
        let mut table = Table::new(&[">ID", "NAME", "*STATE", "~REASON", "SAVED"]);
        table.row(["7", "prepare", "running", "", ""].map(str::to_owned));
        table.row(["42", "train-resnet", "failed", "the program exited with code 1", ""].map(str::to_owned));
        table
    }

    #[test]
    fn table_columns_are_aligned() {
        let mut table = Table::new(&[">ID", "NAME", "STATE"]);
        table.row(["7".into(), "a".into(), "running".into()]);
        table.row(["42".into(), "digits".into(), String::new()]);
        assert_eq!(table.render(), "ID  NAME    STATE\n 7  a       running\n42  digits  -\n");
    }

    #[test]
    fn table_through_a_pipe_is_complete_and_plain() {
        let expected = "\
ID  NAME          STATE    REASON                          SAVED
 7  prepare       running  -                               -
42  train-resnet  failed   the program exited with code 1  -
";
        assert_eq!(tasks().render_on(Screen::PLAIN), expected);
    }

    #[test]
    fn table_on_a_terminal_fits_its_width() {
        let expected = "\
ID  NAME          STATE    REASON
 7  prepare       running  -
42  train-resnet  failed   the program e…
";
        let text = tasks().render_on(Screen { width: Some(41), colour: false });
        assert_eq!(text, expected);
        assert_eq!(text.lines().map(|line| line.chars().count()).max(), Some(41));
    }

    #[test]
    fn table_names_the_details_that_a_narrow_terminal_leaves_out() {
        let mut table = Table::new(&["ID", "~CAUSE", "?TOKEN"]);
        table.row(["7", "exit(1)", "123456"].map(str::to_owned));
        let text = table.render_on(Screen { width: Some(12), colour: false });
        assert_eq!(text, "ID  CAUSE\n7   exit(1)\ncolumns left out: TOKEN\n");
        assert_eq!(table.render(), "ID  CAUSE     TOKEN\n7   exit(1)  123456\n");
    }

    #[test]
    fn table_leaves_out_equal_text_before_it_cuts_other_text() {
        let table = |users: [&str; 2]| {
            let mut table = Table::new(&[">ID", "=USER", "~REASON"]);
            table.row(["7", users[0], "exited with code 1"].map(str::to_owned));
            table.row(["8", users[1], "-"].map(str::to_owned));
            table.render_on(Screen { width: Some(24), colour: false })
        };
        let expected = "ID  REASON\n 7  exited with code 1\n 8  -\ncolumns left out: USER\n";
        assert_eq!(table(["ada", "ada"]), expected);
        assert!(table(["ada", "bob"]).starts_with("ID  USER  REASON\n 7  ada   exited with c…\n"));
    }

    #[test]
    fn table_drops_columns_before_it_cuts_a_fault() {
        let mut table = Table::new(&[">ID", ">CPUS", "!GPUS", "~VERSION"]);
        table.row(["1", "0/32", "0/8 (1 quarantined)", "0.5.0"].map(str::to_owned));
        let text = table.render_on(Screen { width: Some(24), colour: false });
        assert_eq!(text, "ID  GPUS\n 1  0/8 (1 quarantined)\ncolumns left out: CPUS, VERSION\n");
    }

    #[test]
    fn table_escapes_control_characters() {
        let mut table = Table::new(&["USER", "~REASON"]);
        table.row(["ada\x1b[31m", "two\nlines"].map(str::to_owned));
        assert_eq!(table.render(), "USER           REASON\nada\\u{1b}[31m  two\\nlines\n");
    }

    #[test]
    fn table_colours_do_not_shift_columns() {
        let screen = Screen { width: Some(80), colour: true };
        let coloured = tasks().render_on(screen);
        assert!(coloured.contains("\x1b[31mfailed\x1b[0m   the program"), "{coloured:?}");
        let plain =
            ["\x1b[31m", "\x1b[32m", "\x1b[0m"].iter().fold(coloured, |text, code| text.replace(code, ""));
        assert_eq!(plain, tasks().render_on(Screen::PLAIN));
    }
}
