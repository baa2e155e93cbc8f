//! Hides the values of secrets in the output of a task. Each byte becomes a `*`, so the offsets of a log stay
//! valid. Out of scope: where the values and the output come from, and the forms of a value (`mask_forms`).

use crate::mask_forms::{forms, is_line_end};
use aho_corasick::{AhoCorasick, Input, MatchKind};
use muster_model::access::secret::MASKED_BYTES_MIN;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::io;
use std::ops::Range;

/// A longer value is searched in pieces of this size. A reader of a part of a log therefore needs only this many
/// bytes on each side of it.
pub const PIECE_BYTES: usize = 128;
/// How the remarks begin that the worker appends to the output of an ended task, and the bytes that they take.
const REMARKS: [&[u8]; 2] = [b"[muster", b"muster: "];
const REMARKS_BYTES: usize = 1 << 10;

/// Whether more output can follow a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writing {
    /// The task has just written.
    Active,
    /// The task runs, and has been silent for a while. Its last text may be a prompt or a progress bar.
    Paused,
}

/// Finds the secrets of one attempt. It has their values, and therefore no `Debug`.
pub struct Mask {
    /// Sorted.
    pieces: Vec<Vec<u8>>,
    finder: AhoCorasick,
}

impl Mask {
    /// The mask for these values. Those below [`MASKED_BYTES_MIN`] are left out.
    ///
    /// # Errors
    /// The values are too large for a search.
    pub fn of<'a>(values: impl IntoIterator<Item = &'a [u8]>) -> io::Result<Self> {
        let forms: Vec<Vec<u8>> = values.into_iter().flat_map(forms).collect();
        let mut pieces: Vec<Vec<u8>> =
            forms.iter().map(Vec::as_slice).flat_map(pieces).map(<[u8]>::to_vec).collect();
        pieces.sort_unstable();
        pieces.dedup();
        let finder = AhoCorasick::builder().match_kind(MatchKind::LeftmostLongest).build(&pieces);
        Ok(Self { finder: finder.map_err(io::Error::other)?, pieces })
    }

    /// As [`Self::hidden`], for the part of an output between `before` and `after`. It copies only the edges, because
    /// a copy of the part takes longer than the search.
    pub fn hide_between(&self, before: &[u8], part: &mut [u8], after: &[u8]) {
        let length = part.len();
        let head = [before, &part[..length.min(PIECE_BYTES)]].concat();
        let from = length.saturating_sub(2 * REMARKS_BYTES);
        let lead = if from == 0 { before } else { &[] };
        let tail = [lead, &part[from..], after].concat();
        let found = [
            (self.values_in(&head), before.len(), 0),
            (self.values_in(part), 0, 0),
            (self.secrets_in(&tail), lead.len(), from),
        ];
        for (ranges, outside, start) in found {
            let in_part = |at: usize| (start + at.saturating_sub(outside)).min(length);
            for range in ranges {
                blank(&mut part[in_part(range.start)..in_part(range.end)]);
            }
        }
    }

    /// Hides the values in `text`, also where they overlap, and the beginning of one with which the output ends.
    /// It copies only a text that has something to hide.
    #[must_use]
    pub fn hidden<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        let mut hidden = Cow::Borrowed(text);
        for range in self.secrets_in(text) {
            blank(&mut hidden.to_mut()[range]);
        }
        hidden
    }

    /// Hides the values in the keys and strings of `object`. Numbers stay, and so do the texts that are `needed`.
    pub fn hide_in_object(&self, object: &mut Map<String, Value>, needed: &dyn Fn(&str) -> bool) {
        let hidden = |text: String| {
            if needed(&text) || text.parse::<f64>().is_ok() {
                return text;
            }
            let bytes = self.hidden(text.as_bytes());
            String::from_utf8_lossy(&bytes).into_owned()
        };
        for (key, mut field) in std::mem::take(object) {
            match &mut field {
                Value::String(text) => *text = hidden(std::mem::take(text)),
                Value::Object(inner) => self.hide_in_object(inner, needed),
                _ => {}
            }
            object.insert(hidden(key), field);
        }
    }

    /// As [`Self::hidden`], for a text that was cut out of a longer one. A cut can go through a value.
    pub fn hide_in_excerpt(&self, text: &mut [u8]) {
        let mut found = self.secrets_in(text);
        let ellipsis = "…".as_bytes();
        let cuts = (0..text.len()).filter(|at| text[*at..].starts_with(ellipsis));
        let beginnings = cuts.map(|at| self.beginning_at_end(&text[..at]));
        let parts = beginnings.chain(std::iter::once(0..self.rest_at_start(text)));
        found.extend(parts.filter(|part| part.len() >= MASKED_BYTES_MIN));
        for range in found {
            blank(&mut text[range]);
        }
    }

    /// A message that may quote output, without the values.
    #[must_use]
    pub fn quote(&self, message: &str) -> String {
        let mut bytes = message.as_bytes().to_vec();
        self.hide_in_excerpt(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The number of bytes at the end of `text` that readers do not get yet, because the next write may complete
    /// them to a value. A pause releases them, unless they are most of the value: a program that buffers its
    /// output can write the rest much later.
    #[must_use]
    pub fn undecided(&self, text: &[u8], writing: Writing) -> usize {
        let is_undecided = |length: &usize| {
            let end = &text[text.len() - length..];
            let later = &self.pieces[self.pieces.partition_point(|piece| piece.as_slice() <= end)..];
            let mut continued = later.iter().take_while(|piece| piece.starts_with(end));
            continued.any(|piece| writing == Writing::Active || 2 * length > piece.len())
        };
        (1..=text.len().min(PIECE_BYTES)).rfind(is_undecided).unwrap_or(0)
    }

    /// The values, and the beginning of one where the output ends: at the end of `text`, or at a remark near it.
    fn secrets_in(&self, text: &[u8]) -> Vec<Range<usize>> {
        let last = text.len().saturating_sub(REMARKS_BYTES)..text.len();
        let remarks = last.filter(|at| REMARKS.iter().any(|start| text[*at..].starts_with(start)));
        let outputs = remarks.map(|at| text[..at].trim_ascii_end()).chain([text]);
        let beginnings = outputs.map(|output| self.beginning_at_end(output));
        let mut all = self.values_in(text);
        all.extend(beginnings.filter(|beginning| beginning.len() >= MASKED_BYTES_MIN));
        all
    }

    fn beginning_at_end(&self, text: &[u8]) -> Range<usize> {
        text.len() - self.undecided(text, Writing::Active)..text.len()
    }

    fn values_in(&self, text: &[u8]) -> Vec<Range<usize>> {
        let mut all: Vec<Range<usize>> = Vec::new();
        let mut from = 0;
        while let Some(found) = self.finder.find(Input::new(text).range(from..)) {
            from = found.start() + 1;
            match all.last_mut() {
                Some(last) if found.start() <= last.end => last.end = last.end.max(found.end()),
                _ => all.push(found.range()),
            }
        }
        all
    }

    /// The length of the end of a value with which `text` begins.
    fn rest_at_start(&self, text: &[u8]) -> usize {
        let is_rest = |length: &usize| self.pieces.iter().any(|piece| piece.ends_with(&text[..*length]));
        (1..=text.len().min(PIECE_BYTES)).rfind(is_rest).unwrap_or(0)
    }
}

/// The last piece overlaps the one before, so that it is not short.
fn pieces(form: &[u8]) -> impl Iterator<Item = &[u8]> {
    let whole = form.as_chunks::<PIECE_BYTES>().0.iter().map(|piece| piece.as_slice());
    whole.chain([&form[form.len().saturating_sub(PIECE_BYTES)..]])
}

/// The lines of the log stay as they are.
fn blank(found: &mut [u8]) {
    for byte in found.iter_mut().filter(|byte| !is_line_end(**byte)) {
        *byte = b'*';
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask(values: &[&str]) -> Mask {
        Mask::of(values.iter().map(|value| value.as_bytes())).expect("small values")
    }

    #[test]
    fn part_is_hidden_as_in_the_whole_output() {
        let mask = mask(&["made-up-token-1"]);
        let plain = ".".repeat(3_000);
        let text = format!("a made-up-token-1 {plain} made-up-token-1 {plain} made-up-token-1 made-up-tok");
        let text = text.as_bytes();
        let whole = mask.hidden(text);
        let cuts: Vec<usize> = (0..20).chain(3_015..3_040).chain(text.len() - 30..=text.len()).collect();
        for (number, &start) in cuts.iter().enumerate() {
            for &end in cuts[number..].iter().step_by(3) {
                let mut part = text[start..end].to_vec();
                let after = &text[end..text.len().min(end + PIECE_BYTES)];
                mask.hide_between(&text[start.saturating_sub(PIECE_BYTES)..start], &mut part, after);
                assert_eq!(part, whole[start..end], "{start}..{end}");
            }
        }
    }

    #[test]
    fn mask_hides_each_form_of_a_value() {
        let key = "first line\n  second line\nend\n";
        let cases: [(&[&str], &str, &str); 10] = [
            (&["12345678"], "+ login 12345678 x12345678", "+ login ******** x********"),
            (&["1234567"], "1234567", "1234567"),
            (&["12345678\n"], "[12345678]", "[********]"),
            (&["1234567\n"], "1234567\n", "*******\n"),
            (&[key], key, "**********\n*************\n***\n"),
            (&[key], "1: first line\r\n2: second line\r\n", "1: **********\r\n2: ***********\r\n"),
            (&["ann\nabc\nxyz"], "ann\nabc\nxyz ann", "***\n***\n*** ann"),
            (&["abcdefgh", "abcdefghij"], "abcdefghij abcdefghi.", "********** ********i."),
            (&["abcdefgh", "efghijkl"], "abcdefghijkl.", "************."),
            (&[], "text", "text"),
        ];
        for (values, text, expected) in cases {
            let mut bytes = text.as_bytes().to_vec();
            mask(values).hide_between(&[], &mut bytes, &[]);
            assert_eq!(String::from_utf8_lossy(&bytes), expected, "{values:?}");
        }
    }

    #[test]
    fn mask_hides_the_beginning_of_a_value_with_which_the_output_ends() {
        let mask = mask(&["made-up-token"]);
        for (text, expected) in [
            ("got made-up-t", "got *********"),
            ("got made-up-t\n[muster] stopped\n", "got *********\n[muster] stopped\n"),
            ("got made-up", "got made-up"),
            ("made-up-tale\n", "made-up-tale\n"),
        ] {
            assert_eq!(String::from_utf8_lossy(&mask.hidden(text.as_bytes())), expected);
        }
    }

    #[test]
    fn mask_hides_names_in_json_but_no_number_and_no_needed_name() {
        let mut json = serde_json::json!({"a": {"made-up-token": "0.12345678"}, "accuracy": "made-up-token"});
        mask(&["made-up-token", "12345678", "accuracy"])
            .hide_in_object(json.as_object_mut().unwrap(), &|name| name == "accuracy");
        assert_eq!(
            json,
            serde_json::json!({"a": {"*************": "0.12345678"}, "accuracy": "*************"})
        );
    }

    #[test]
    fn mask_hides_all_pieces_of_a_long_value() {
        let value: String = (0..150).map(|number| number.to_string()).collect();
        assert_eq!(mask(&[&value]).quote(&format!("<{value}>")), format!("<{}>", "*".repeat(value.len())));
    }

    #[test]
    fn mask_holds_the_beginning_of_a_value_and_releases_a_prompt() {
        let mask = mask(&["made-up-token"]);
        for (text, expected) in [
            ("done\n", [0, 0]),
            ("your name: m", [1, 0]),
            ("x made-u", [6, 0]),
            ("x made-up", [7, 7]),
            ("x made-up-token", [0, 0]),
        ] {
            let held = [Writing::Active, Writing::Paused].map(|how| mask.undecided(text.as_bytes(), how));
            assert_eq!(held, expected, "{text}");
        }
    }

    #[test]
    fn mask_hides_a_value_that_a_quotation_cuts() {
        let mask = mask(&["made-up-token"]);
        for (message, expected) in [
            ("got \"made-up-to…, not 3", "got \"**********…, not 3"),
            ("got made-up-to", "got **********"),
            ("e-up-token is wrong", "********** is wrong"),
            ("n was made…", "n was made…"),
        ] {
            assert_eq!(mask.quote(message), expected);
        }
    }
}
