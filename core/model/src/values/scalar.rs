//! Values that users write as a text or as a number.

use serde::{Deserializer, de};
use std::fmt;

/// Reads either one as text. `expected` describes the value in the error for another type.
pub fn read<'de, D: Deserializer<'de>, T, F: fmt::Display>(
    from: D,
    expected: &str,
    parse: fn(&str) -> Result<T, F>,
) -> Result<T, D::Error> {
    from.deserialize_any(Scalar(expected, parse))
}

struct Scalar<'a, T, F>(&'a str, fn(&str) -> Result<T, F>);

impl<T, F: fmt::Display> de::Visitor<'_> for Scalar<'_, T, F> {
    type Value = T;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
    fn visit_str<E: de::Error>(self, v: &str) -> Result<T, E> {
        self.1(v).map_err(E::custom)
    }
    fn visit_u64<E: de::Error>(self, v: u64) -> Result<T, E> {
        self.visit_str(&v.to_string())
    }
    fn visit_i64<E: de::Error>(self, v: i64) -> Result<T, E> {
        self.visit_str(&v.to_string())
    }
    fn visit_f64<E: de::Error>(self, v: f64) -> Result<T, E> {
        self.visit_str(&v.to_string())
    }
}
