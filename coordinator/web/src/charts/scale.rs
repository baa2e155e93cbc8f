//! The vertical scale of curves, and its choice in the address of a page.

use crate::parts::tabs_in;
use crate::visit::Visit;
use maud::Markup;
use muster_http::rest::Problem;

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

/// The scale of a page, and the links that change it.
#[derive(Default)]
pub struct ScaleChoice {
    pub scale: Scale,
    pub tabs: Markup,
}

impl ScaleChoice {
    /// `anchor`: the section with the curves, as in `#metrics`.
    ///
    /// # Errors
    /// The address names an unknown scale.
    pub fn of(visit: &Visit, anchor: &str) -> Result<Self, Problem> {
        let word = visit.fields.choice("scale", &["", "log"])?;
        Ok(Self {
            scale: if word == "log" { Scale::Logarithmic } else { Scale::Linear },
            tabs: tabs_in(anchor, visit, "Scale", "scale", word, &[("", "Linear"), ("log", "Logarithmic")]),
        })
    }
}
