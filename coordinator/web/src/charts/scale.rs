//! How a reader looks at curves: their scale, their smoothing and their steps. These are part of the address, so
//! they outlast the updates of a page, work without JavaScript, and can be shared.

use crate::parts::tabs_in;
use crate::visit::Visit;
use maud::{Html, html};
use muster_documents::StepRange;
use muster_http::rest::Problem;

/// With more, the average would hardly leave its first value.
const SMOOTHING_MAX: f64 = 0.99;
/// The fields of the controls.
const FROM: &str = "from_step";
const TO: &str = "to_step";
const SMOOTHING: &str = "smoothing";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scale {
    #[default]
    Linear,
    Logarithmic,
}

impl Scale {
    /// The height at which a value is drawn.
    pub fn height(self, value: f64) -> f64 {
        match self {
            Self::Linear => value,
            Self::Logarithmic => value.log10(),
        }
    }

    /// The value at a height.
    pub fn value(self, height: f64) -> f64 {
        match self {
            Self::Linear => height,
            Self::Logarithmic => 10_f64.powf(height),
        }
    }
}

/// The view of the curves of a page, and the controls that change it.
#[derive(Default)]
pub struct CurveView {
    pub scale: Scale,
    /// The weight of earlier values in the moving average. 0 for none.
    pub smoothing: f64,
    pub steps: StepRange,
    pub controls: Html,
}

fn decimal(visit: &Visit, name: &str) -> Result<Option<f64>, Problem> {
    let text = visit.fields.text(name);
    match text.parse::<f64>() {
        _ if text.is_empty() => Ok(None),
        Ok(value) if value.is_finite() => Ok(Some(value)),
        _ => Err(Problem::bad_request(format!("{name}: {text:?} is not a number"))
            .hint(format!("remove `{name}` from the address"))),
    }
}

/// The steps that the address names, in either order.
///
/// # Errors
/// An end is not a number.
pub fn chosen_steps(visit: &Visit) -> Result<StepRange, Problem> {
    Ok(match (decimal(visit, FROM)?, decimal(visit, TO)?) {
        (Some(one), Some(other)) => StepRange { from: Some(one.min(other)), to: Some(one.max(other)) },
        (from, to) => StepRange { from, to },
    })
}

impl CurveView {
    /// `anchor`: the section with the curves, as in `#metrics`.
    ///
    /// # Errors
    /// The address has an invalid scale, smoothing or step.
    pub fn of(visit: &Visit, anchor: &str) -> Result<Self, Problem> {
        let word = visit.fields.choice("scale", &["", "log"])?;
        let smoothing = decimal(visit, SMOOTHING)?.unwrap_or(0.0);
        if !(0.0..=SMOOTHING_MAX).contains(&smoothing) {
            let detail = format!("{SMOOTHING}: {smoothing} is out of range");
            return Err(Problem::bad_request(detail).hint(format!("use 0 to {SMOOTHING_MAX}")));
        }
        let steps = chosen_steps(visit)?;
        let others = visit.fields.pairs().filter(|(name, _)| ![FROM, TO, SMOOTHING].contains(name));
        let controls = html! {
            form.view action={ (visit.path()) (anchor) } {
                @for (name, value) in others { input type="hidden" name=(name) value=(value); }
                label {
                    "Smoothing"
                    input type="range" name=(SMOOTHING) min="0" max=(SMOOTHING_MAX) step="0.01" value=(smoothing);
                }
                span.zoom {
                    "Steps"
                    input type="number" step="any" name=(FROM) value=[steps.from] placeholder="first"
                        aria-label="First step";
                    input type="number" step="any" name=(TO) value=[steps.to] placeholder="last"
                        aria-label="Last step";
                    button.unscripted { "Apply" }
                    button.scripted type="button" data-reset { "Reset zoom" }
                }
                (tabs_in(anchor, visit, "Scale", "scale", word, &[("", "Linear"), ("log", "Log")]))
            }
        };
        let scale = if word == "log" { Scale::Logarithmic } else { Scale::Linear };
        Ok(Self { scale, smoothing, steps, controls })
    }
}

/// How to read and zoom the charts above it.
pub fn help() -> Html {
    html! {
        p.muted.scripted {
            "Point at a chart for its values, and drag across it to zoom. "
            span.minor { "Keys: ← → move, ↑ ↓ find the extremes, + − zoom, 0 resets." }
        }
    }
}
