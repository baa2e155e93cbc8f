//! `search.params`: ranges, choices or chosen combinations, and the built-in sampler.

use crate::fields::params::is_identifier;
use muster_model::values::json_text::{JsonText, Parts};
use std::collections::{BTreeMap, BTreeSet};

const PARAMS_MAX: usize = 64;
const VALUE_BYTES: usize = 1_024;
const FORMS: &str = "write a list of choices, {range: [0, 0.5]}, {log: [1e-5, 1e-2]} or {int: [1, 8]}";

/// The values of one parameter.
pub(super) enum Values {
    Choices(Vec<JsonText>),
    Range(f64, f64),
    Log(f64, f64),
    Int(f64, f64),
}

pub(super) enum Space {
    Sampled(Vec<Values>),
    Chosen(Vec<Vec<JsonText>>),
}

/// The names of the parameters, and their values.
pub(super) fn parse(params: &JsonText) -> Result<(Vec<String>, Space), String> {
    match params.parts() {
        Parts::Table(all) => {
            let names = names(&all)?;
            let values =
                all.iter().map(|(name, it)| Values::parse(it).map_err(|why| format!("{name}: {why}")));
            Ok((names, Space::Sampled(values.collect::<Result<_, _>>()?)))
        }
        Parts::List(list) if !list.is_empty() => {
            let (mut first, mut rows) = (None, Vec::new());
            for (i, one) in list.iter().enumerate() {
                let Parts::Table(row) = one.parts() else {
                    return Err(format!("combination {i} is no table; write it as {{rate: 0.1, layers: 2}}"));
                };
                let wanted = first.get_or_insert(names(&row)?);
                if !row.keys().eq(wanted.iter()) {
                    return Err(format!(
                        "combination {i} needs the names of the first: {}",
                        wanted.join(", ")
                    ));
                }
                rows.push(scalars(row.into_values().collect())?);
            }
            Ok((first.unwrap_or_default(), Space::Chosen(rows)))
        }
        _ => Err("the search has no parameters; write a table of them, or a list of combinations".to_owned()),
    }
}

fn names(all: &BTreeMap<String, JsonText>) -> Result<Vec<String>, String> {
    if !(1..=PARAMS_MAX).contains(&all.len()) {
        return Err(format!("the search has {} parameters; write 1 to {PARAMS_MAX}", all.len()));
    }
    match all.keys().find(|name| !is_identifier(name) || name.len() > 128) {
        Some(name) => Err(format!("invalid name {name:?}: use letters, digits and _, and no digit first")),
        None => Ok(all.keys().cloned().collect()),
    }
}

fn scalars(values: Vec<JsonText>) -> Result<Vec<JsonText>, String> {
    match values.iter().find(|it| it.0.starts_with(['[', '{', 'n']) || it.0.len() > VALUE_BYTES) {
        Some(bad) => {
            Err(format!("invalid value {:.60}; write a number, true, false or a text of up to 1 KiB", bad.0))
        }
        None => Ok(values),
    }
}

impl Values {
    fn parse(text: &JsonText) -> Result<Self, String> {
        let wrong = |why: &str| Err(format!("{:.80} {why}", text.0));
        let range = match text.parts() {
            Parts::List(all) if !all.is_empty() => return scalars(all).map(Self::Choices),
            Parts::Table(mut one) if one.len() == 1 => one.pop_first(),
            _ => None,
        };
        let range = range
            .and_then(|(kind, ends)| Some((kind, serde_json::from_value::<[f64; 2]>(ends.value()).ok()?)));
        let Some((kind, [low, high])) = range else { return wrong(&format!("has no values; {FORMS}")) };
        let is_whole = |end: f64| end.fract() == 0.0 && end.abs() < 1e15;
        match kind.as_str() {
            _ if low >= high => wrong("is empty; write the lower end first, or a list for a single value"),
            "range" => Ok(Self::Range(low, high)),
            "log" if low > 0.0 => Ok(Self::Log(low, high)),
            "log" => wrong("must begin above 0; write a small number such as 1e-6, or use `range`"),
            "int" if is_whole(low) && is_whole(high) => Ok(Self::Int(low, high)),
            "int" => wrong("needs whole numbers of at most 15 digits; use `range` for others"),
            _ => wrong(&format!("is an unknown kind of range; {FORMS}")),
        }
    }

    /// The length of the longest value.
    pub fn bytes(&self) -> usize {
        let Self::Choices(all) = self else { return 24 };
        all.iter().map(|it| it.0.len()).max().unwrap_or(0)
    }

    /// The first `most` different values. `None` for a range of real numbers.
    fn listed(&self, most: usize) -> Option<Vec<JsonText>> {
        match *self {
            Self::Choices(ref all) => {
                Some(all.iter().collect::<BTreeSet<_>>().into_iter().take(most).cloned().collect())
            }
            Self::Int(low, high) => {
                Some((low as i64..=high as i64).take(most).map(|n| JsonText::of(&n.into())).collect())
            }
            Self::Range(..) | Self::Log(..) => None,
        }
    }

    /// The value at a `share` of the way, from 0 to 1.
    fn at(&self, share: f64) -> JsonText {
        let between = |low: f64, high: f64| low * (1.0 - share) + high * share;
        let short = |value: f64, low: f64, high: f64| {
            let rounded = format!("{value:.5e}").parse::<f64>().unwrap_or(value);
            JsonText::of(&rounded.clamp(low, high).into())
        };
        match *self {
            Self::Choices(ref all) => all[((share * all.len() as f64) as usize).min(all.len() - 1)].clone(),
            Self::Range(low, high) => short(between(low, high), low, high),
            Self::Log(low, high) => short(between(low.ln(), high.ln()).exp(), low, high),
            Self::Int(low, high) => {
                JsonText::of(&(between(low, high + 1.0).floor().clamp(low, high) as i64).into())
            }
        }
    }
}

/// The number of different combinations, if it is below `trials`.
pub(super) fn too_few(params: &[Values], trials: usize) -> Option<usize> {
    let count = params.iter().try_fold(1_usize, |count, it| count.checked_mul(it.listed(trials)?.len()))?;
    (count < trials).then_some(count)
}

/// Up to `most` different combinations in their order. None if a parameter is a range of real numbers.
fn grid(params: &[Values], most: usize) -> Vec<Vec<JsonText>> {
    let Some(lists) = params.iter().map(|it| it.listed(most)).collect::<Option<Vec<_>>>() else {
        return Vec::new();
    };
    let row = |mut n: usize| {
        let mut row = Vec::new();
        for list in &lists {
            row.push(list[n % list.len()].clone());
            n /= list.len();
        }
        row
    };
    (0..too_few(params, most).unwrap_or(most)).map(row).collect()
}

/// The first different points of a scrambled Halton sequence. They repeat if there are too few.
pub(super) fn sample(params: &[Values], trials: usize, seed: u64) -> Vec<Vec<JsonText>> {
    let primes: Vec<u64> =
        (2_u64..).filter(|n| (2..*n).all(|d| !n.is_multiple_of(d))).take(params.len()).collect();
    let point = |n: u64| {
        params.iter().zip(&primes).map(|(it, base)| it.at(halton(n, *base, seed))).collect::<Vec<_>>()
    };
    let mut seen = BTreeSet::new();
    // The sequence can miss the last free combinations.
    let rest = std::iter::once_with(|| grid(params, trials)).flatten();
    let points = (0..10 * trials as u64 + 100).map(point).chain(rest).filter(|row| seen.insert(row.clone()));
    let different: Vec<_> = points.take(trials).collect();
    different.iter().cycle().take(trials).cloned().collect()
}

/// Mirrors the digits of `n` at the point, each with a permutation of its own.
fn halton(mut n: u64, base: u64, seed: u64) -> f64 {
    let (mut share, mut unit, mut random) = (0.0, 1.0, seed ^ (base << 40));
    while unit > 1e-7 {
        random = (random ^ (random >> 29)).wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let (factor, shift) = (1 + (random >> 20) % (base - 1), (random >> 42) % base);
        unit /= base as f64;
        share += unit * ((n % base * factor + shift) % base) as f64;
        n /= base;
    }
    share
}
