//! Checks a data set before a row is sent: which files count, their headers, and the type of each column.

use super::rows::{
    NOT_TEXT, Reader, Rows, Table, Texts, extension, fields, is_number, line, reader, unreadable,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// Most names in a message.
const NAMES_MAX: usize = 20;

/// A file, or the files of a directory in the order of their names, with at least one row.
pub struct Input {
    files: Vec<PathBuf>,
    text: Texts,
    /// What the user may not expect.
    pub warnings: Vec<String>,
}

/// What a column has in all CSV files.
#[derive(Default)]
struct Column {
    has_number: bool,
    /// The first field that is no number.
    text: Option<String>,
}

fn listed(names: &[String]) -> String {
    let shown = names.get(..NAMES_MAX).unwrap_or(names).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

impl Input {
    /// `text` are the columns that are never numbers.
    ///
    /// # Errors
    /// The input has no rows, or they would not be sent as the user means them.
    pub fn check(path: &Path, text: &[String]) -> io::Result<Self> {
        let (files, mut warnings) = files(path)?;
        let mut columns = BTreeMap::new();
        for file in &files {
            check_file(file, &mut columns).map_err(|error| unreadable(file, &error))?;
        }
        if let Some(name) = text.iter().find(|name| !columns.contains_key(*name)) {
            let names: Vec<String> = columns.keys().map(|name| format!("{name:?}")).collect();
            return Err(io::Error::other(if names.is_empty() {
                "--text is for CSV files, and the input has none".to_owned()
            } else {
                format!("--text: there is no column {name:?}; the columns are {}", listed(&names))
            }));
        }
        let mut found = BTreeSet::new();
        for (name, column) in columns {
            let Some(field) = column.text else { continue };
            if column.has_number && !text.contains(&name) {
                warnings.push(format!(
                    "column {name:?} is sent as text in all rows, because {field:?} is not a number in JSON; \
                     correct such fields, or confirm it with --text"
                ));
            }
            found.insert(name);
        }
        let input = Self { files, text: Texts { named: text.to_vec(), found }, warnings };
        match input.rows().next() {
            Some(first) => first.map(|_| input),
            None => Err(io::Error::other("the input has no rows")),
        }
    }

    pub(super) fn rows(&self) -> Rows {
        Rows::new(self.files.clone(), self.text.clone())
    }
}

/// The files with rows, and warnings about the choice.
fn files(path: &Path) -> io::Result<(Vec<PathBuf>, Vec<String>)> {
    let (mut files, mut skipped, mut json) = (Vec::new(), Vec::new(), Vec::new());
    for entry in walkdir::WalkDir::new(path).sort_by_file_name() {
        let entry = entry?;
        if entry.file_type().is_dir() || (entry.depth() == 0 && path.is_dir()) {
            continue;
        }
        let name = entry.path().strip_prefix(path).unwrap_or(path).to_string_lossy().into_owned();
        let is_hidden = name.split('/').any(|part| part.starts_with('.'));
        let kind = extension(entry.path());
        let has_rows = matches!(kind.as_str(), "jsonl" | "ndjson" | "json" | "csv" | "tsv");
        if entry.path().is_file() && (entry.depth() == 0 || (has_rows && !is_hidden)) {
            json.extend((kind == "json").then_some(name));
            files.push(entry.into_path());
        } else {
            skipped.push(name);
        }
    }
    if files.is_empty() {
        let others = if skipped.is_empty() { String::new() } else { format!(", only {}", listed(&skipped)) };
        return Err(io::Error::other(format!(
            "the input has no file in JSON Lines (.jsonl) or CSV (.csv){others}"
        )));
    }
    let mut warnings = Vec::new();
    if !skipped.is_empty() {
        warnings
            .push(format!("not scored, because hidden or neither JSON Lines nor CSV: {}", listed(&skipped)));
    }
    // Such a file may also describe the others.
    if !json.is_empty() && json.len() < files.len() {
        warnings.push(format!("also scored, as JSON Lines: {}", listed(&json)));
    }
    Ok((files, warnings))
}

fn check_file(path: &Path, columns: &mut BTreeMap<String, Column>) -> io::Result<()> {
    let kind = extension(path);
    if matches!(kind.as_str(), "parquet" | "pq" | "arrow" | "feather") {
        return Err(io::Error::other(NOT_TEXT));
    }
    let mut lines = match reader(path)? {
        Reader::Csv(mut table, header) => return check_table(&mut table, &header, columns),
        Reader::Lines(_) if kind == "jsonl" || kind == "ndjson" => return Ok(()),
        Reader::Lines(lines) => lines,
    };
    // The name does not promise one row on each line.
    match line(&mut *lines)? {
        Some(first) if kind == "json" && !first.as_ref().is_ok_and(|row| row.starts_with(b"{")) => {
            Err(io::Error::other(
                "it does not have one object on each line; convert an array with `jq -c '.[]'`, or name the \
                 file .jsonl if each line is a row",
            ))
        }
        Some(Err(_)) => {
            Err(io::Error::other("its first line is not JSON; a table needs the name .csv or .tsv"))
        }
        _ => Ok(()),
    }
}

fn check_header(header: &[String]) -> io::Result<()> {
    if let [only] = header
        && let Some(mark) = only.chars().find(|mark| matches!(mark, ';' | '\t' | '|' | ','))
    {
        return Err(io::Error::other(format!(
            "its columns seem to be separated by {mark:?}; save it as .csv with commas, or as .tsv with tabs"
        )));
    }
    let mut seen = BTreeSet::new();
    for (at, name) in header.iter().enumerate() {
        // The index of a data frame is a first column without a name.
        if name.is_empty() && at > 0 {
            let why = format!("column {} has no name; the first line must name all columns", at + 1);
            return Err(io::Error::other(why));
        }
        if !seen.insert(name) {
            return Err(io::Error::other(format!("the header has the column {name:?} twice; rename one")));
        }
    }
    Ok(())
}

fn check_table(
    table: &mut Table,
    header: &[String],
    columns: &mut BTreeMap<String, Column>,
) -> io::Result<()> {
    check_header(header)?;
    let mut own: Vec<Column> = header.iter().map(|name| columns.remove(name).unwrap_or_default()).collect();
    while let Some(record) = fields(table)? {
        // Such a row fails later.
        if record.len() != header.len() {
            continue;
        }
        for (column, field) in own.iter_mut().zip(&record).filter(|(_, field)| !field.is_empty()) {
            let field = String::from_utf8_lossy(field);
            if is_number(&field) {
                column.has_number = true;
            } else if column.text.is_none() {
                column.text = Some(field.chars().take(40).collect());
            }
        }
    }
    columns.extend(header.iter().cloned().zip(own));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::BYTES_MAX;
    use super::super::rows::Row;
    use super::*;

    /// The rows of a directory, followed by the warnings.
    fn rows(files: &[(&str, &str)], text: &[&str]) -> io::Result<Vec<String>> {
        let dir = tempfile::tempdir()?;
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text)?;
        }
        let text: Vec<String> = text.iter().map(|name| (*name).to_owned()).collect();
        let input = Input::check(dir.path(), &text)?;
        let shown = |row: Row| row.map_or_else(|why| why, |body| String::from_utf8_lossy(&body).into_owned());
        input.rows().map(|row| row.map(shown)).chain(input.warnings.iter().cloned().map(Ok)).collect()
    }

    #[test]
    fn score_rows_are_read_in_the_order_of_their_files() {
        let files = [
            ("b.csv", "n, zip,word\n 1.5,12,\"a,\nb\"\n7,,\n1\n"),
            ("a.jsonl", "\u{feff}{\"a\": 1}\r\n\n[2]"),
            ("c.json", "{}"),
            ("README", "x"),
        ];
        let expected = [
            r#"{"a": 1}"#,
            "[2]",
            r#"{"n":1.5,"zip":"12","word":"a,\nb"}"#,
            r#"{"n":7,"zip":"","word":null}"#,
            "the header has 3 fields, and the row 1",
            "{}",
            "not scored, because hidden or neither JSON Lines nor CSV: README",
            "also scored, as JSON Lines: c.json",
        ];
        assert_eq!(rows(&files, &["zip"]).unwrap(), expected);
    }

    #[test]
    fn score_column_has_one_type_in_all_files() {
        let found = rows(&[("a.csv", "zip\n98765\n"), ("b.tsv", "zip\tn\n01234\t1\n")], &[]).unwrap();
        assert_eq!(found[..2], [r#"{"zip":"98765"}"#, r#"{"zip":"01234","n":1}"#]);
        assert!(found[2].starts_with("column \"zip\" is sent as text"), "{found:?}");
    }

    #[test]
    fn score_input_that_would_be_misread_is_refused() {
        for (name, content, expected) in [
            ("a.csv", "x,b\n", "no rows"),
            ("a.csv", ",x,x\n0,1,2\n", "\"x\" twice"),
            ("a.csv", "Title,,\nx,y,z\n", "column 2 has no name"),
            ("a.csv", "x;b\n1;2\n", "separated by ';'"),
            ("a.json", "[{\"x\":1},{\"x\":2}]", "jq -c"),
            ("a.json", "[\n{\"x\":1}\n]", "jq -c"),
            ("a.parquet", "PAR1", "only a.parquet"),
        ] {
            let error = rows(&[(name, content)], &[]).unwrap_err().to_string();
            assert!(error.contains(expected), "{content}: {error}");
        }
        let error = rows(&[("a.csv", "x,zip\n1,2\n")], &["zipp"]).unwrap_err().to_string();
        assert!(error.ends_with("the columns are \"x\", \"zip\""), "{error}");
    }

    #[test]
    fn score_row_without_an_end_is_not_kept_in_memory() {
        let long = "1".repeat(BYTES_MAX + (1 << 20));
        let found = rows(&[("a.jsonl", format!("{long}\n{{\n2\n").as_str())], &[]).unwrap();
        assert_eq!(
            [found[0].as_str(), &found[1][..12], &found[2]],
            ["the row is longer than 16 MiB", "invalid JSON", "2"]
        );
        let error = rows(&[("a.csv", format!("a\n\"{long}").as_str())], &[]).unwrap_err();
        assert!(error.to_string().starts_with("cannot read a.csv: a row is longer"), "{error}");
    }
}
