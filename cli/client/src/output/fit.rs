//! Fits the columns of a table into the width of a terminal.

/// Spaces between two columns.
pub const GAP: usize = 2;

/// Width below which a column is not cut, so that the beginning of a value stays readable.
const MIN_WIDTH: usize = 8;
/// Width down to which an excerpt is cut before details are left out.
const EXCERPT_WIDTH: usize = 16;

/// When the cells of a column may be cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// Free text whose beginning is enough, such as a command.
    Excerpt,
    /// Free text.
    First,
    /// Names and IDs that a user copies.
    Last,
    /// Numbers and states, which would be wrong or unclear.
    Never,
    /// Details, which are left out as a whole column.
    Whole,
}

/// The space of one column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Column {
    /// Characters of the widest cell, and after [`fit`] the space for each cell.
    pub width: usize,
    /// Characters of the heading, which is never cut.
    pub heading: usize,
    pub cut: Cut,
    /// Whether no row has a value here.
    pub empty: bool,
    /// Whether the column is printed.
    pub shown: bool,
}

/// Reduces the total width to `limit`. Columns without any value are left out first, the last one
/// before the others, and then those with details. Then free text is cut, and then names, always
/// the widest column. If that is not enough, the lines stay longer than `limit`.
pub fn fit(columns: &mut [Column], limit: usize) {
    while total(columns) > limit {
        let Some(column) = columns.iter_mut().rev().find(|c| c.shown && c.empty) else { break };
        column.shown = false;
    }
    shorten_excerpts(columns, limit);
    while total(columns) > limit {
        let Some(column) = columns.iter_mut().rev().find(|c| c.shown && c.cut == Cut::Whole) else { break };
        column.shown = false;
    }
    for pass in [Cut::Excerpt, Cut::First, Cut::Last] {
        while total(columns) > limit {
            let widest = columns
                .iter_mut()
                .filter(|c| c.shown && c.cut == pass && c.width > c.heading.max(MIN_WIDTH))
                .max_by_key(|c| c.width);
            let Some(column) = widest else { break };
            column.width -= 1;
        }
    }
}

/// One long command must not push the details of all rows off the screen.
fn shorten_excerpts(columns: &mut [Column], limit: usize) {
    let mut excess = total(columns).saturating_sub(limit);
    for column in columns.iter_mut().filter(|c| c.shown && c.cut == Cut::Excerpt) {
        let removed = column.width.saturating_sub(EXCERPT_WIDTH.max(column.heading)).min(excess);
        column.width -= removed;
        excess -= removed;
    }
}

fn total(columns: &[Column]) -> usize {
    let shown = columns.iter().filter(|c| c.shown);
    shown.map(|c| c.width + GAP).sum::<usize>().saturating_sub(GAP)
}

/// The cell with at most `width` characters. A cut cell ends with `…`.
#[must_use]
pub fn cut(cell: &str, width: usize) -> String {
    if cell.chars().count() <= width {
        return cell.to_owned();
    }
    let mut short: String = cell.chars().take(width.saturating_sub(1)).collect();
    short.push('…');
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(width: usize, cut: Cut) -> Column {
        Column { width, heading: 4, cut, empty: false, shown: true }
    }

    fn widths(mut columns: Vec<Column>, limit: usize) -> Vec<usize> {
        fit(&mut columns, limit);
        columns.iter().filter(|c| c.shown).map(|c| c.width).collect()
    }

    #[test]
    fn fit_cuts_the_widest_free_text_first_and_names_last() {
        let columns = vec![
            column(12, Cut::Last),
            column(9, Cut::Never),
            column(30, Cut::First),
            column(20, Cut::First),
        ];
        // 71 characters and 6 between the columns.
        assert_eq!(widths(columns.clone(), 77), [12, 9, 30, 20]);
        assert_eq!(widths(columns.clone(), 70), [12, 9, 23, 20]);
        assert_eq!(widths(columns.clone(), 47), [12, 9, 10, 10]);
        assert_eq!(widths(columns.clone(), 41), [10, 9, 8, 8]);
        assert_eq!(widths(columns, 10), [8, 9, 8, 8]);
    }

    #[test]
    fn fit_leaves_out_columns_without_values_before_it_cuts() {
        let empty = Column { width: 7, heading: 7, cut: Cut::Never, empty: true, shown: true };
        let columns = vec![column(12, Cut::Last), empty, column(30, Cut::First), empty];
        assert_eq!(widths(columns.clone(), 62), [12, 7, 30, 7]);
        assert_eq!(widths(columns.clone(), 61), [12, 7, 30]);
        assert_eq!(widths(columns, 40), [12, 26]);
    }

    #[test]
    fn fit_leaves_out_details_before_it_cuts_text() {
        let columns = vec![column(9, Cut::Whole), column(30, Cut::First), column(19, Cut::Whole)];
        assert_eq!(widths(columns.clone(), 61), [9, 30]);
        assert_eq!(widths(columns, 25), [25]);
    }

    #[test]
    fn cut_text_ends_with_an_ellipsis() {
        assert_eq!(cut("waits for 8 GPUs", 8), "waits f…");
        assert_eq!(cut("größe", 5), "größe");
    }
}
