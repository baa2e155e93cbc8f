//! Checks a data set before a row is sent: which files count, their headers, and the type of each column.

use super::rows::{NOT_TEXT, Reader, Rows, Table, Texts, is_number, line, reader, unnamed, unreadable};
use crate::tables::layouts::{frame_index, partition, wrapped};
use crate::tables::records::{Record, is_missing, left_out_note};
use crate::tables::unpack::{extension, unpacked_name};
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
    /// Whether a field has no blank at either end.
    has_trimmed: bool,
    /// Whether all fields are `true` or `false`. `None` before the first one.
    is_boolean: Option<bool>,
    has_empty_text: bool,
    /// The first field such as `NaN` or `n/a`. Among numbers, it is a missing value.
    missing: Option<String>,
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
        let mut columns: BTreeMap<String, Column> = BTreeMap::new();
        let mut left_out = 0;
        for file in &files {
            check_file(file, &mut columns, &mut warnings, &mut left_out)
                .map_err(|error| unreadable(file, &error))?;
        }
        warnings
            .extend(left_out_note(left_out).map(|note| format!("{note}; JSON Lines keeps rows of nulls")));
        let tables = files.iter().filter(|file| matches!(extension(file).as_str(), "csv" | "tsv"));
        let outside: BTreeSet<String> = tables.flat_map(|file| partition(path, file).into_keys()).collect();
        for name in outside.iter().filter(|name| !columns.contains_key(*name)) {
            warnings.push(format!("column {name:?} is only in the names of directories, so it is not sent"));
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
            if column.has_empty_text && !text.contains(&name) && (column.text.is_some() || !column.has_number)
            {
                warnings.push(format!(
                    "column {name:?} has empty texts (\"\"), which are sent as null; --text sends all its \
                     empty fields as texts, and JSON Lines keeps both"
                ));
            }
            let Some(field) = column.text.or(column.missing.filter(|_| !column.has_number)) else { continue };
            if column.has_number && !text.contains(&name) {
                warnings.push(format!(
                    "column {name:?} is sent as text in all rows, because {field:?} is not a plain number; \
                     correct such fields, or confirm it with --text"
                ));
            } else if column.is_boolean == Some(true) && !text.contains(&name) {
                warnings.push(format!(
                    "column {name:?} is sent as text, as in {field:?}; use JSON Lines for booleans, or \
                     confirm it with --text"
                ));
            } else if !column.has_trimmed && !text.contains(&name) {
                warnings.push(format!(
                    "column {name:?} is sent with blanks around each value, as in {field:?}; remove them, or \
                     confirm it with --text"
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

    /// Identifies the requests that these rows give at an address.
    pub(super) fn digest(&self, address: &str) -> io::Result<String> {
        let mut hasher = blake3::Hasher::new();
        hasher.update(address.as_bytes());
        for row in self.rows() {
            hasher.update(b"\n").update(&row?.unwrap_or_default());
        }
        Ok(hasher.finalize().to_hex().as_str()[..32].to_owned())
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
            json.extend((kind == "json" && unpacked_name(entry.path()).is_none()).then_some(name));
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
    // An archive beside other files may be their copy.
    let archives = files.iter().filter(|file| unpacked_name(file).is_some());
    let archives: Vec<String> =
        archives.map(|file| file.strip_prefix(path).unwrap_or(file).display().to_string()).collect();
    if !archives.is_empty() && archives.len() < files.len() {
        files.retain(|file| unpacked_name(file).is_none());
        warnings.push(format!("not scored, because archives beside other files: {}", listed(&archives)));
    }
    // Such a file may also describe the others.
    if !json.is_empty() && json.len() < files.len() {
        warnings.push(format!("also scored, as JSON Lines: {}", listed(&json)));
    }
    Ok((files, warnings))
}

fn check_file(
    path: &Path,
    columns: &mut BTreeMap<String, Column>,
    warnings: &mut Vec<String>,
    left_out: &mut u64,
) -> io::Result<()> {
    let kind = extension(path);
    if matches!(kind.as_str(), "parquet" | "pq" | "arrow" | "feather") {
        return Err(io::Error::other(NOT_TEXT));
    }
    let mut lines = match reader(path)? {
        Reader::Csv(mut table) => {
            check_table(&mut table, columns)?;
            *left_out += table.records.left_out;
            return Ok(());
        }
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
        Some(Ok(first)) => {
            let document: serde_json::Value = serde_json::from_slice(&first).unwrap_or_default();
            // Some model servers take the form "split" as one request.
            let is_table = frame_index(&document).is_some_and(|index| !index.is_empty())
                || (document["schema"].is_object() && wrapped(&document).is_some());
            if is_table && line(&mut *lines)?.is_none() {
                warnings.push(format!(
                    "{} is sent as one row; for a table of pandas, use `orient=\"records\", lines=True`",
                    path.file_name().unwrap_or_default().display()
                ));
            }
            Ok(())
        }
        None => Ok(()),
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
            return Err(unnamed(at));
        }
        if !seen.insert(name) {
            return Err(io::Error::other(format!("the header has the column {name:?} twice; rename one")));
        }
    }
    Ok(())
}

fn check_table(table: &mut Table, columns: &mut BTreeMap<String, Column>) -> io::Result<()> {
    check_header(&table.header)?;
    let mut own: Vec<Column> =
        table.header.iter().map(|name| columns.remove(name).unwrap_or_default()).collect();
    while let Some(Record { fields, empty_texts, .. }) = table.record()? {
        // Such a row fails later.
        if fields.len() != own.len() {
            continue;
        }
        for at in empty_texts.into_iter().filter(|at| *at < fields.len()) {
            own[at].has_empty_text = true;
        }
        for (at, field) in fields.iter().enumerate().filter(|(_, field)| !field.is_empty()) {
            let column = &mut own[at];
            let is_boolean = ["true", "false"].iter().any(|word| field.trim().eq_ignore_ascii_case(word));
            *column.is_boolean.get_or_insert(true) &= is_boolean;
            column.has_trimmed |= field.trim() == field;
            if table.number(at, field).is_some() {
                column.has_number = true;
            } else if is_missing(field) && !field.trim().is_empty() {
                column.missing.get_or_insert_with(|| field.chars().take(40).collect());
            } else if column.text.is_none() {
                column.text = Some(field.chars().take(40).collect());
                // A contract may take it for a number, such as `1.000` or `1,5`.
                column.has_number |= table.records.delimiter != b',' && is_number(&field.replace(',', "."));
            }
        }
    }
    columns.extend(table.header.iter().cloned().zip(own));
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
    fn score_sends_missing_numbers_as_null_and_keeps_such_words_among_texts() {
        let found = rows(&[("a.csv", "x,land,only\nNaN,NA,None\n1.5,DE,None\nn/a,,None\n")], &[]).unwrap();
        let expected = [
            r#"{"x":null,"land":"NA","only":"None"}"#,
            r#"{"x":1.5,"land":"DE","only":"None"}"#,
            r#"{"x":null,"land":null,"only":"None"}"#,
        ];
        assert_eq!(found, expected);
        assert_eq!(rows(&[("a.csv", "x\nNaN\n1\n")], &["x"]).unwrap(), [r#"{"x":"NaN"}"#, r#"{"x":"1"}"#]);
    }

    #[test]
    fn score_input_that_would_be_misread_is_refused() {
        for (name, content, expected) in [
            ("a.csv", "x,b\n", "no rows"),
            ("a.csv", ",x,x\n0,1,2\n", "\"x\" twice"),
            ("a.csv", "Title,,\nx,y,z\n", "column 2 has no name"),
            ("a.csv", "\"x;b\"\n\"1;2\"\n", "separated by ';'"),
            ("a.csv", "x,b\n1,\"2\n3,4\n", "in line 2, a quote is not closed"),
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

    #[test]
    fn score_reads_csv_as_contracts_do() {
        let found = |text: &str| {
            let mut all = rows(&[("a.csv", text)], &[]).unwrap();
            all.retain(|line| !line.contains("left out"));
            all
        };
        for text in [
            "n;c\r\n1,5;DE\r\n;\r\n;\r\n",
            "\u{feff}sep=|\nn|c\n1.5|DE",
            "n\tc\n1.5\tDE\n",
            "n,c,\n1.5,DE,\n,,\n",
            "n,c\n  \n1.5,DE,\n",
            "n, c\n1.5, DE\n",
            "n, c\r1.5, \"DE\"\r",
        ] {
            assert_eq!(found(text), [r#"{"n":1.5,"c":"DE"}"#], "{text:?}");
        }
        assert_eq!(found("x\n1\n\n3\n\n"), [r#"{"x":1}"#, r#"{"x":null}"#, r#"{"x":3}"#]);
        assert_eq!(found("a|b,c\r\n1,\"x\r\ny\"\r\n"), [r#"{"a|b":1,"c":"x\r\ny"}"#]);
        assert!(found("n;c\n1.000;DE\n")[1].contains("\"1.000\" is not a plain number"));
        assert!(found("n,c\n1, DE\n")[1].contains("with blanks"));
    }

    #[test]
    fn score_warns_of_rows_and_types_that_csv_loses() {
        for (text, expected) in [
            ("x,y\n1,1\n,\n", "1 empty row at the end is left out"),
            ("x\r\n1\r\n\r\n\r\n", "2 empty rows at the end are left out"),
            ("x,y\n1,False\n", "use JSON Lines for booleans"),
            ("x,y\n1,\"\"", "column \"y\" has empty texts"),
        ] {
            let found = rows(&[("a.csv", text)], &[]).unwrap();
            assert!(found.len() == 2 && found[1].contains(expected), "{found:?}");
        }
        for text in ["x,y\n,\n1,1\n\n", "x\n1\n2", "x,y\n1,true\n2,maybe\n", "x,y\ntrue,1\n\"\",2\n"] {
            assert_eq!(rows(&[("a.csv", text)], &["x"]).unwrap().len(), 2, "{text:?}");
        }
    }
}
