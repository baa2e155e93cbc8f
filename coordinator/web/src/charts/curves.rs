//! Line charts. The lines stretch with their box, and the labels are text beside them, so that both stay sharp
//! and readable at every width. Each line carries its values, which `charts.js` shows under the pointer.

use super::percent;
use super::scale::{CurveView, Scale};
use super::ticks::{Extent, step_label};
use crate::parts::time;
use maud::{Html, html};
use muster_documents::MetricPointDoc;
use muster_documents::figures::number;
use muster_model::values::rfc3339::rfc3339;

/// Number of trials in the chart of a search.
pub const COLOURS: usize = 8;
/// The style sheet has this many colours. Later lines repeat them with dashes.
const PALETTE: usize = 12;
/// The width and the height of the picture in its own units. `charts.js` has the same number.
const SIZE: f64 = 1_000.0;
/// A line with at most this many points has a dot on each.
const DOTS_MAX: usize = 30;
/// A thinned line with at most this many points in the picture has only dots. They are extremes, and so far apart
/// that a reader would take a line between them for values. A whole thinned curve has more points.
const THINNED_DOTS_MAX: usize = 100;

#[derive(Debug, Clone, Default)]
pub struct Line {
    /// Empty for the only line of a chart.
    pub name: String,
    /// In a chart over time, their steps are ms since 1970.
    pub points: Vec<MetricPointDoc>,
}

/// What the horizontal axis counts.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Axis {
    Time,
    /// These steps, or else those of the lines.
    Steps(Option<Extent>),
}

/// Lines over the same axes.
pub struct Chart<'a> {
    pub name: &'a str,
    /// The most important value, beside the name.
    pub summary: Html,
    pub lines: Vec<Line>,
    pub axis: Axis,
    /// The top of the scale if it is fixed, as 100 % is. The scale then begins at 0, and is linear.
    pub top: Option<f64>,
    pub value: fn(f64) -> String,
}

/// The classes that give the line at this position its look, also in a legend.
pub fn line_class(position: usize) -> String {
    format!("c{}{}", position % PALETTE, if position < PALETTE { "" } else { " dashed" })
}

/// The moving average of a line, in which earlier values fade by `weight` for each point. `None` if it would be
/// the line itself.
fn trend(points: &[MetricPointDoc], weight: f64) -> Option<Vec<f64>> {
    if weight == 0.0 && points.iter().all(|point| point.mean.is_none()) {
        return None;
    }
    let mut average = 0.0;
    let mut total = 0.0;
    let next = |point: &MetricPointDoc| {
        // With the sum of the weights, the first values are not pulled towards zero.
        total = total * weight + 1.0;
        average = average * (1.0 - 1.0 / total) + point.typical() / total;
        average
    };
    Some(points.iter().map(next).collect())
}

/// How much of a line's values the picture has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Detail {
    Whole,
    Thinned,
    /// It is thinned, and the zoom is closer than its points are.
    Sparse,
}

impl Detail {
    fn of(line: &Line, across: Extent) -> Self {
        if line.points.iter().all(|point| point.mean.is_none()) {
            return Self::Whole;
        }
        let inside = line.points.iter().filter(|point| across.contains(point.step)).count();
        if inside <= THINNED_DOTS_MAX { Self::Sparse } else { Self::Thinned }
    }

    /// Whether a line leads to the point at this position from the previous one.
    fn joins(self, points: &[MetricPointDoc], position: usize) -> bool {
        let Some([from, to]) = points.get(position.saturating_sub(1)..=position) else { return false };
        let is_thinned = from.mean.is_some() || to.mean.is_some();
        !(to.after_gap || (self == Self::Sparse && is_thinned))
    }
}

/// The steps in the picture between which a line has values that are NaN or infinite.
fn gaps(line: &Line, across: Extent) -> impl Iterator<Item = Extent> {
    let pairs = line.points.windows(2).filter(|pair| pair[1].after_gap);
    let cut = pairs
        .map(move |pair| Extent { low: pair[0].step.max(across.low), high: pair[1].step.min(across.high) });
    cut.filter(|gap| gap.low < gap.high)
}

/// Where values lie in the picture.
struct Frame {
    across: Extent,
    up: Extent,
    scale: Scale,
}

impl Frame {
    fn x(&self, step: f64) -> f64 {
        self.across.part(step) * SIZE
    }

    fn y(&self, height: f64) -> f64 {
        (1.0 - self.up.part(height)) * SIZE
    }

    fn point(&self, step: f64, value: f64) -> String {
        format!("{:.1} {:.0}", self.x(step), self.y(self.scale.height(value)))
    }

    /// The path through the points of a line at these values. It has each point, also one that nothing joins.
    fn path(&self, points: &[MetricPointDoc], values: &[f64], detail: Detail) -> String {
        let mut path = String::new();
        for (position, (point, value)) in points.iter().zip(values).enumerate() {
            path.push(if detail.joins(points, position) { 'L' } else { 'M' });
            path += &self.point(point.step, *value);
        }
        path
    }

    /// A dot on each point that no line reaches, or on all of them.
    fn dots(&self, points: &[MetricPointDoc], detail: Detail, on_all: bool) -> String {
        let mut path = String::new();
        for (position, point) in points.iter().enumerate() {
            if on_all || !(detail.joins(points, position) || detail.joins(points, position + 1)) {
                path.extend(["M", &self.point(point.step, point.value), "h0"]);
            }
        }
        path
    }

    fn line(&self, position: usize, line: &Line, smoothing: f64, text: fn(f64) -> String) -> Html {
        let points = &line.points;
        let detail = Detail::of(line, self.across);
        let trend = trend(points, smoothing);
        let label = |(at, point): (usize, &MetricPointDoc)| {
            let average = trend.as_ref().map(|trend| text(trend[at])).unwrap_or_default();
            format!("{}|{}|{average}", point.step, text(point.value))
        };
        let labels: Vec<String> = points.iter().enumerate().map(label).collect();
        // A spike lifts the mean of its stretch, so among dots only a requested average is drawn.
        let drawn_trend = if detail == Detail::Sparse && smoothing == 0.0 { None } else { trend };
        let values: Vec<f64> = points.iter().map(|point| point.value).collect();
        let dots = self.dots(points, detail, drawn_trend.is_none() && points.len() <= DOTS_MAX);
        let areas: String = gaps(line, self.across).map(|gap| self.gap_area(gap)).collect();
        html! {
            g class={ "line " (line_class(position)) } data-name=(line.name) data-values=(labels.join(";")) {
                @if !areas.is_empty() { path.gaps d=(areas) {} }
                // The values stay behind their trend, so that smoothing hides no spike.
                path.values.faint[drawn_trend.is_some()] d=(self.path(points, &values, detail)) {}
                @if let Some(trend) = &drawn_trend { path.trend d=(self.path(points, trend, Detail::Whole)) {} }
                @if !dots.is_empty() { path.dots d=(dots) {} }
            }
        }
    }

    fn gap_area(&self, gap: Extent) -> String {
        format!("M{:.1} 0V{SIZE}H{:.1}V0z", self.x(gap.low), self.x(gap.high))
    }

    fn step_labels(&self, ticks: &[f64]) -> Html {
        let anchor = |part: f64| match part {
            ..0.04 => "start",
            0.96.. => "end",
            _ => "middle",
        };
        html! {
            span.unit { "step" }
            svg.steps aria-hidden="true" { @for tick in ticks {
                @let part = self.across.part(*tick);
                text x=(percent(part)) y="14" text-anchor=(anchor(part)) { (step_label(*tick)) }
            } }
        }
    }
}

impl<'a> Chart<'a> {
    /// The chart of a metric.
    pub fn over_steps(name: &'a str, summary: Html, lines: Vec<Line>) -> Self {
        Self { name, summary, lines, axis: Axis::Steps(None), top: None, value: number }
    }

    fn points(&self) -> impl Iterator<Item = &MetricPointDoc> {
        self.lines.iter().flat_map(|line| &line.points)
    }

    /// The horizontal axis: the steps that the reader has chosen, or else those with data.
    fn across(&self, view: &CurveView) -> Option<Extent> {
        let own = Extent::of(self.points().map(|point| point.step))?;
        let Axis::Steps(shared) = self.axis else { return Some(own) };
        let all = shared.unwrap_or(own);
        let low = view.steps.from.unwrap_or(all.low);
        Some(Extent { low, high: view.steps.to.unwrap_or(all.high).max(low) })
    }

    /// The values between these steps. Without any, those of the lines that cross them.
    fn values_in(&self, across: Extent) -> Option<Extent> {
        let inside = self.points().filter(|point| across.contains(point.step));
        let values = inside.flat_map(|point| [point.value, point.typical()]);
        Extent::of(values).or_else(|| Extent::of(self.points().map(|point| point.value)))
    }

    /// Nothing without a point.
    pub fn draw(&self) -> Html {
        self.draw_with(&CurveView::default(), &[])
    }

    /// With a dashed line at each of `marks`. A chart with a value that has no logarithm stays linear.
    pub fn draw_with(&self, view: &CurveView, marks: &[f64]) -> Html {
        let Some(across) = self.across(view) else { return html! {} };
        let Some(own) = self.values_in(across) else { return html! {} };
        let wanted = if self.top.is_some() { Scale::Linear } else { view.scale };
        let scale = if self.points().all(|point| point.value > 0.0) { wanted } else { Scale::Linear };
        let rows = match self.top {
            Some(top) => Extent { low: 0.0, high: top.max(own.high).max(1.0) }.halves(),
            None if scale == Scale::Logarithmic => own.logarithmic_ticks(),
            None => own.enclosing_ticks(),
        };
        let is_over_time = self.axis == Axis::Time;
        let columns = if is_over_time { across.halves() } else { across.inner_ticks() };
        let frame = Frame { across, up: Extent::of(rows.iter().copied()).unwrap_or(own), scale };
        let smoothing = if self.top.is_some() { 0.0 } else { view.smoothing };
        let detail = self.lines.iter().map(|line| Detail::of(line, across)).max().unwrap_or(Detail::Whole);
        let has_gaps = self.lines.iter().any(|line| gaps(line, across).next().is_some());
        let label = format!("{} from {} to {}", self.name, (self.value)(own.low), (self.value)(own.high));
        html! {
            figure.curve data-axis=(if is_over_time { "time" } else { "steps" })
                data-from=(across.low) data-to=(across.high) {
                figcaption.spread {
                    strong { (self.name) }
                    span.muted {
                        (self.summary)
                        @if detail != Detail::Whole { " (thinned)" }
                        @if scale != wanted { " (linear: not all values are positive)" }
                    }
                }
                div.scale { @for tick in rows.iter().rev() { span { ((self.value)(scale.value(*tick))) } } }
                svg.plot role="img" aria-label=(label) tabindex="0" viewBox={ "0 0 " (SIZE) " " (SIZE) }
                    preserveAspectRatio="none" {
                    @for tick in &rows {
                        @let y = format!("{:.0}", frame.y(*tick));
                        line x1="0" x2=(SIZE) y1=(y) y2=(y) {}
                    }
                    @for tick in &columns {
                        @let x = format!("{:.0}", frame.x(*tick));
                        line x1=(x) x2=(x) y1="0" y2=(SIZE) {}
                    }
                    @for mark in marks.iter().filter(|mark| across.contains(**mark)) {
                        @let x = format!("{:.0}", frame.x(*mark));
                        line.interruption x1=(x) x2=(x) y1="0" y2=(SIZE) {}
                    }
                    // The first line is the best run, so it lies on top.
                    @for (position, line) in self.lines.iter().enumerate().rev() {
                        @if !line.points.is_empty() { (frame.line(position, line, smoothing, self.value)) }
                    }
                }
                @if is_over_time {
                    div.axis { @for tick in &columns { span { (time(&rfc3339(*tick as i64))) } } }
                } @else { (frame.step_labels(&columns)) }
                @if has_gaps { p.muted { "A shaded gap has values that are NaN or infinite." } }
                @if detail == Detail::Sparse {
                    p.muted {
                        "The curve is thinned: only the lowest and the highest value of each stretch are stored. "
                        @if self.points().any(|point| across.contains(point.step)) { "The dots mark them." }
                        @else { "None lies in these steps; zoom out." }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::StepRange;

    fn chart(values: &[f64]) -> Chart<'static> {
        let points = (0..).zip(values).map(|(step, value)| MetricPointDoc::new(f64::from(step), *value));
        Chart::over_steps("loss", html! {}, vec![Line { name: "<b>".to_owned(), points: points.collect() }])
    }

    #[test]
    fn dashboard_curve_is_logarithmic_if_its_values_are_positive() {
        let view = CurveView { scale: Scale::Logarithmic, ..CurveView::default() };
        let drawn = |last: f64| chart(&[100.0, 10.0, last]).draw_with(&view, &[1.0, 9.0]).into_string();
        let page = drawn(1.0);
        assert!(page.contains("M0.0 0L500.0 500L1000.0 1000") && page.contains("<span>10</span>"), "{page}");
        assert_eq!(["interruption", "<b>"].map(|text| page.matches(text).count()), [1, 0]);
        assert!(drawn(0.0).contains("M0.0 0L500.0 900L1000.0 1000") && drawn(0.0).contains("linear"));
    }

    #[test]
    fn dashboard_curve_keeps_a_spike_behind_its_trend() {
        let view = CurveView { smoothing: 0.5, ..CurveView::default() };
        let page = chart(&[0.0, 6.0, 0.0]).draw_with(&view, &[]).into_string();
        assert!(page.contains(r#"class="values faint" d="M0.0 1000L500.0 0L1000.0 1000""#), "{page}");
        assert!(page.contains(r#"data-values="0|0|0;1|6|4;2|0|1.7143""#), "{page}");
    }

    #[test]
    fn dashboard_curve_has_a_gap_where_values_were_not_finite() {
        let mut chart = chart(&[0.0, 6.0, 0.0]);
        chart.lines[0].points[2].after_gap = true;
        let page = chart.draw().into_string();
        assert!(page.contains(r#"class="values" d="M0.0 1000L500.0 0M1000.0 1000""#), "{page}");
        assert!(
            page.contains(r#"class="gaps" d="M500.0 0V1000H1000.0V0z""#) && page.contains("NaN"),
            "{page}"
        );
    }

    #[test]
    fn dashboard_curve_draws_no_line_between_the_extremes_of_a_close_zoom() {
        let mut chart = chart(&[9.0, 0.0]);
        chart.lines[0].points[0].mean = Some(1.0);
        let page = chart.draw().into_string();
        assert!(page.contains(r#"class="values" d="M0.0 100M1000.0 1000""#), "{page}");
        assert_eq!(["trend", "class=\"dots", "is thinned"].map(|it| page.matches(it).count()), [0, 1, 1]);
    }

    #[test]
    fn dashboard_curve_fits_its_scale_to_the_chosen_steps() {
        let steps = StepRange { from: Some(1.0), to: None };
        let page = chart(&[90.0, 2.0, 1.0]).draw_with(&CurveView { steps, ..CurveView::default() }, &[]);
        assert!(page.clone().into_string().contains("loss from 1 to 2"), "{page:?}");
    }

    #[test]
    fn dashboard_curve_of_no_use_is_at_the_bottom() {
        let chart = Chart { top: Some(0.0), axis: Axis::Time, ..chart(&[0.0, 0.0]) };
        assert!(chart.draw().into_string().contains("M0.0 1000L1000.0 1000"));
    }

    #[test]
    fn dashboard_curve_takes_any_value() {
        let page = chart(&[f64::MIN, f64::MAX]).draw().into_string();
        assert!(page.contains("M0.0 1000L1000.0 500"), "{page}");
    }
}
