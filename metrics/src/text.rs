//! Writes metric families as text: Prometheus 0.0.4, and OpenMetrics 1.0 on request. The text is
//! generated for each scrape; there is no registry. Crates that write OpenMetrics do not write the
//! older text that `promtool check metrics` reads, and the other crates do not support OpenMetrics.

use crate::histogram::Snapshot;
use std::borrow::Cow;
use std::fmt::Write as _;

const INFINITY: &str = "+Inf";
/// Below this value, a float can hold each integer.
const EXACT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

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

/// Labels in their written form, for an object that has a sample in many families.
#[derive(Debug)]
pub struct LabelText(String);

impl LabelText {
    #[must_use]
    pub fn new(labels: Labels<'_>) -> Self {
        let bytes = labels.iter().map(|(name, value)| name.len() + value.len() + ",=\"\"}".len()).sum();
        let mut text = String::with_capacity(bytes);
        write_labels(&mut text, labels.iter().copied());
        Self(text)
    }
}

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

    /// Makes room for this many further bytes, so that a long text is not copied while it grows.
    pub fn reserve(&mut self, bytes: usize) {
        self.text.reserve(bytes);
    }

    /// Starts a family. The name of a counter ends with `_total`. `help` is one line without a
    /// backslash.
    pub fn family(&mut self, kind: Kind, name: &'static str, help: &str) -> Family<'_> {
        let word = match kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
            Kind::Histogram => "histogram",
        };
        debug_assert_eq!(kind == Kind::Counter, name.ends_with("_total"), "{name}");
        // In OpenMetrics, the family of a counter has no `_total` suffix, but its sample does.
        let head = match self.format {
            Format::OpenMetrics => name.strip_suffix("_total").unwrap_or(name),
            Format::Prometheus => name,
        };
        let head = Some(format!("# HELP {head} {help}\n# TYPE {head} {word}\n"));
        Family { text: &mut self.text, name, head }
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

    /// As [`Self::sample`], with labels that are written already.
    pub fn sample_of(&mut self, labels: &LabelText, value: f64) -> &mut Self {
        self.begin_line();
        self.text.push_str(&labels.0);
        self.end_line(value)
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
        self.begin_line();
        self.text.push_str(suffix);
        // OpenMetrics requires bounds such as `1.0`. The older format accepts them, too.
        let le = le.map(|le| if le.is_finite() { format!("{le:?}") } else { INFINITY.to_owned() });
        write_labels(self.text, labels.iter().copied().chain(le.iter().map(|le| ("le", le.as_str()))));
        self.end_line(value)
    }

    fn begin_line(&mut self) {
        if let Some(head) = self.head.take() {
            self.text.push_str(&head);
        }
        self.text.push_str(self.name);
    }

    fn end_line(&mut self, value: f64) -> &mut Self {
        self.text.push(' ');
        // Most values are integers, which are written several times as fast. A string accepts every write.
        let integer = value as i64;
        let _ = if value.abs() < EXACT_MAX && integer as f64 == value {
            write!(self.text, "{integer}")
        } else if value == f64::INFINITY {
            self.text.write_str(INFINITY)
        } else {
            write!(self.text, "{value}")
        };
        self.text.push('\n');
        self
    }
}

fn write_labels<'a>(text: &mut String, labels: impl Iterator<Item = (&'a str, &'a str)>) {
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
    fn metrics_text_is_equal_with_written_labels_and_for_all_numbers() {
        let labels = [("worker", "w\"1"), ("uuid", "GPU-a")];
        let mut all = Exposition::new(Format::Prometheus);
        let mut family = all.family(Kind::Gauge, "a", "A.");
        let values = [0.0, -3.0, 0.95, 85_899_345_920.0, 1e19, f64::NAN];
        for value in values {
            family.sample(&labels, value).sample_of(&LabelText::new(&labels), value);
        }
        let lines = values.map(|value| format!("a{{worker=\"w\\\"1\",uuid=\"GPU-a\"}} {value}\n").repeat(2));
        assert_eq!(all.finish(), format!("# HELP a A.\n# TYPE a gauge\n{}", lines.concat()));
    }

    #[test]
    fn openmetrics_format_is_used_only_on_request() {
        let accept = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3";
        assert_eq!(Format::accepted(Some(accept)), Format::OpenMetrics);
        assert_eq!(Format::accepted(Some("*/*")), Format::Prometheus);
        assert_eq!(Format::accepted(None), Format::Prometheus);
    }
}
