//! Families that have a sample for each of very many objects. Their text repeats names and labels, and has
//! 160 MB for 160,000 GPUs. A grid has a tenth of that size, and yields the text in small parts.

use crate::text::{Format, Kind, Labels, head, write_labels, write_value};
use std::collections::VecDeque;

/// A part ends after this many bytes. From 128 KiB on, the allocator would map new pages for each one.
const PART_BYTES: usize = 96 << 10;
/// Room for the line that completes a part.
const LINE_BYTES: usize = 1 << 10;

/// Samples with a column for each family and a row for each object.
#[derive(Debug)]
pub struct Grid {
    columns: VecDeque<Column>,
    /// The labels of all rows, each with the space before the value.
    labels: String,
    /// Where the labels of each row begin, and where the last ones end.
    bounds: Vec<usize>,
}

#[derive(Debug, Default)]
struct Column {
    name: &'static str,
    /// `None` once it is written.
    head: Option<String>,
    /// A line for each row. It is empty if the row has no sample.
    values: String,
    written_rows: usize,
    written_bytes: usize,
}

impl Grid {
    /// A grid without rows. Each family has the arguments of [`crate::Exposition::family`].
    #[must_use]
    pub fn new(format: Format, families: &[(Kind, &'static str, &str)]) -> Self {
        let columns = families.iter().map(|&(kind, name, help)| Column {
            name,
            head: Some(head(format, kind, name, help)),
            ..Column::default()
        });
        Self { columns: columns.collect(), labels: String::new(), bounds: vec![0] }
    }

    /// Adds an object with its values, in the order of the families.
    pub fn row(&mut self, labels: Labels<'_>, values: &[Option<f64>]) {
        debug_assert_eq!(values.len(), self.columns.len());
        write_labels(&mut self.labels, labels.iter().copied());
        self.labels.push(' ');
        self.bounds.push(self.labels.len());
        for (column, value) in self.columns.iter_mut().zip(values) {
            if let Some(value) = value {
                write_value(&mut column.values, *value);
            }
            column.values.push('\n');
        }
    }

    /// The text of all families. A family without samples is omitted.
    pub fn into_parts(mut self) -> impl Iterator<Item = String> + Send {
        std::iter::from_fn(move || self.next_part())
    }

    fn next_part(&mut self) -> Option<String> {
        let mut part = String::with_capacity(PART_BYTES + LINE_BYTES);
        while part.len() < PART_BYTES {
            let Some(column) = self.columns.front_mut() else { break };
            let rest = &column.values[column.written_bytes..];
            let Some(end) = rest.bytes().position(|byte| byte == b'\n') else {
                self.columns.pop_front();
                continue;
            };
            if end > 0 {
                if let Some(head) = column.head.take() {
                    part.push_str(&head);
                }
                let row = column.written_rows;
                part.push_str(column.name);
                part.push_str(&self.labels[self.bounds[row]..self.bounds[row + 1]]);
                part.push_str(&rest[..=end]);
            }
            column.written_rows += 1;
            column.written_bytes += end + 1;
        }
        (!part.is_empty()).then_some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Exposition;

    #[test]
    fn grid_has_the_text_of_its_families() {
        let families = [(Kind::Gauge, "a", "A."), (Kind::Gauge, "b", "B."), (Kind::Counter, "c_total", "C.")];
        let values = |row: u32| [(row % 3 == 1).then_some(0.95), None, Some(f64::from(row))];
        let worker = |row: u32| format!("w\"\né{row}");
        for (format, rows, count) in [(Format::Prometheus, 0, 0), (Format::OpenMetrics, 3_000, 2)] {
            let mut grid = Grid::new(format, &families);
            for row in 0..rows {
                grid.row(&[("worker", worker(row).as_str())], &values(row));
            }
            let mut all = Exposition::new(format);
            for (at, (kind, name, help)) in families.into_iter().enumerate() {
                let mut family = all.family(kind, name, help);
                for (row, value) in (0..rows).filter_map(|row| Some((row, values(row)[at]?))) {
                    family.sample(&[("worker", worker(row).as_str())], value);
                }
            }

            let parts: Vec<String> = grid.into_parts().collect();

            assert_eq!((parts.len(), parts.concat()), (count, all.take()));
        }
    }
}
