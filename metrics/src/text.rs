//! Writes metric families as text: Prometheus 0.0.4, and OpenMetrics 1.0 on request. The text is
//! generated for each scrape; there is no registry. Crates that write OpenMetrics do not write the
//! older text that `promtool check metrics` reads, and the other crates do not support OpenMetrics.

use crate::histogram::Snapshot;
use std::borrow::Cow;
use std::fmt::Write as _;

const INFINITY: &str = "+Inf";
/// A decimal number with at most 15 digits is the shortest text of the float that is nearest to it.
const THOUSANDTHS_MAX: i64 = 999_999_999_999_999;

/// The format of a scrape.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Prometheus,
    OpenMetrics,
}

impl Format {
    /// The format for an `Accept` header. Prometheus requests OpenMetrics explicitly if it supports
    /// it.
    #[must_use]
    pub fn accepted(accept: Option<&str>) -> Self {
        match accept {
            Some(accept) if accept.contains("application/openmetrics-text") => Self::OpenMetrics,
            _ => Self::Prometheus,
        }
    }

    /// The content type of the response.
    #[must_use]
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// The type of a family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Gauge,
    Counter,
    Histogram,
}

/// A text that is being written.
#[derive(Debug)]
pub struct Exposition {
    text: String,
    format: Format,
}

/// Names and values of labels.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// A metric family. Its header is written with its first sample, so a family without samples is
/// omitted.
#[derive(Debug)]
pub struct Family<'a> {
    text: &'a mut String,
    name: &'static str,
    head: Option<String>,
}

impl Exposition {
    /// An empty text.
    #[must_use]
    pub fn new(format: Format) -> Self {
        Self { text: String::new(), format }
    }

    /// Removes and returns the text so far, so that other families can follow it.
    pub fn take(&mut self) -> String {
        std::mem::take(&mut self.text)
    }

    /// Starts a family. The name of a counter ends with `_total`. `help` is one line without a
    /// backslash.
    pub fn family(&mut self, kind: Kind, name: &'static str, help: &str) -> Family<'_> {
        Family { text: &mut self.text, name, head: Some(head(self.format, kind, name, help)) }
    }

    /// The complete text.
    #[must_use]
    pub fn finish(mut self) -> String {
        if self.format == Format::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
        self.text
    }
}

impl Family<'_> {
    /// Writes one sample.
    pub fn sample(&mut self, labels: Labels<'_>, value: f64) -> &mut Self {
        self.line("", labels, None, value)
    }

    /// Writes one sample with an integer value.
    pub fn count(&mut self, labels: Labels<'_>, value: u64) -> &mut Self {
        self.line("", labels, None, value as f64)
    }

    /// Writes the samples of a histogram.
    pub fn histogram(&mut self, labels: Labels<'_>, snapshot: &Snapshot) -> &mut Self {
        for (bound, count) in &snapshot.buckets {
            self.line("_bucket", labels, Some(*bound), *count as f64);
        }
        self.line("_sum", labels, None, snapshot.sum);
        self.line("_count", labels, None, snapshot.count() as f64)
    }

    fn line(&mut self, suffix: &str, labels: Labels<'_>, le: Option<f64>, value: f64) -> &mut Self {
        if let Some(head) = self.head.take() {
            self.text.push_str(&head);
        }
        self.text.push_str(self.name);
        self.text.push_str(suffix);
        // OpenMetrics requires bounds such as `1.0`. The older format accepts them, too.
        let le = le.map(|le| if le.is_finite() { format!("{le:?}") } else { INFINITY.to_owned() });
        write_labels(self.text, labels.iter().copied().chain(le.iter().map(|le| ("le", le.as_str()))));
        self.text.push(' ');
        write_value(self.text, value);
        self.text.push('\n');
        self
    }
}

/// The lines before the first sample of a family.
pub(crate) fn head(format: Format, kind: Kind, name: &str, help: &str) -> String {
    let word = match kind {
        Kind::Gauge => "gauge",
        Kind::Counter => "counter",
        Kind::Histogram => "histogram",
    };
    debug_assert_eq!(kind == Kind::Counter, name.ends_with("_total"), "{name}");
    // In OpenMetrics, the family of a counter has no `_total` suffix, but its sample does.
    let head = match format {
        Format::OpenMetrics => name.strip_suffix("_total").unwrap_or(name),
        Format::Prometheus => name,
    };
    format!("# HELP {head} {help}\n# TYPE {head} {word}\n")
}

pub(crate) fn write_value(text: &mut String, value: f64) {
    // Most values are integers or thousandths, which are written several times as fast without `fmt`.
    let thousandths = (value * 1_000.0 + 0.5) as i64;
    if (0..=THOUSANDTHS_MAX).contains(&thousandths) && thousandths as f64 / 1_000.0 == value {
        write_digits(text, thousandths / 1_000);
        let mut rest = thousandths % 1_000;
        if rest > 0 {
            text.push('.');
        }
        while rest > 0 {
            write_digits(text, rest / 100);
            rest = rest % 100 * 10;
        }
    } else if value == f64::INFINITY {
        text.push_str(INFINITY);
    } else {
        // A string accepts every write.
        let _ = write!(text, "{value}");
    }
}

/// Writes a number that is not negative.
fn write_digits(text: &mut String, number: i64) {
    if number >= 10 {
        write_digits(text, number / 10);
    }
    text.push(char::from(b'0' + (number % 10) as u8));
}

pub(crate) fn write_labels<'a>(text: &mut String, labels: impl Iterator<Item = (&'a str, &'a str)>) {
    let mut separator = '{';
    for (name, value) in labels {
        text.push(separator);
        text.extend([name, "=\"", &*escaped(value), "\""]);
        separator = ',';
    }
    if separator == ',' {
        text.push('}');
    }
}

fn escaped(value: &str) -> Cow<'_, str> {
    // A large cluster has millions of labels, and hardly one needs a copy.
    if !value.bytes().any(|byte| matches!(byte, b'\\' | b'"' | b'\n')) {
        return value.into();
    }
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(format: Format) -> String {
        let mut all = Exposition::new(format);
        all.family(Kind::Counter, "a_total", "Ends.").count(&[("cause", "a\"b\\\n")], 3);
        all.family(Kind::Gauge, "nothing", "Of nothing.");
        all.family(Kind::Gauge, "b", "Leases.").sample(&[], 0.5);
        let snapshot = Snapshot { buckets: vec![(0.1, 1), (f64::INFINITY, 2)], sum: 1.5 };
        all.family(Kind::Histogram, "c_seconds", "Times.").histogram(&[], &snapshot);
        all.finish()
    }

    #[test]
    fn metrics_text_in_both_formats() {
        let prometheus = "# HELP a_total Ends.\n# TYPE a_total counter\na_total{cause=\"a\\\"b\\\\\\n\"} 3\n\
            # HELP b Leases.\n# TYPE b gauge\nb 0.5\n\
            # HELP c_seconds Times.\n# TYPE c_seconds histogram\nc_seconds_bucket{le=\"0.1\"} 1\n\
            c_seconds_bucket{le=\"+Inf\"} 2\nc_seconds_sum 1.5\nc_seconds_count 2\n";
        assert_eq!(written(Format::Prometheus), prometheus);
        let open = prometheus.replace("HELP a_total", "HELP a").replace("TYPE a_total", "TYPE a") + "# EOF\n";
        assert_eq!(written(Format::OpenMetrics), open);
    }

    #[test]
    fn metrics_value_is_the_shortest_text_of_its_number() {
        let special = [-3.0, -0.000_4, 0.000_4, 0.1 + 0.2, 85_899_345_920.0, 1e12, 1e19, f64::NAN];
        for value in (0..3_000).map(|it| f64::from(it) / 1_000.0).chain(special) {
            let mut text = String::new();
            write_value(&mut text, value);
            assert_eq!(text, value.to_string());
        }
    }

    #[test]
    fn openmetrics_format_is_used_only_on_request() {
        let accept = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3";
        assert_eq!(Format::accepted(Some(accept)), Format::OpenMetrics);
        assert_eq!(Format::accepted(Some("*/*")), Format::Prometheus);
        assert_eq!(Format::accepted(None), Format::Prometheus);
    }
}
