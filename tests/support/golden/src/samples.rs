//! Samples of an enum that cannot miss a variant.

use muster_format::{Decode, Encode, Reader, Writer};
use std::collections::BTreeSet;

/// Names each sample of a stored enum after its variant.
///
/// # Panics
/// The decoder knows more variants than the samples have.
pub fn every_variant<T: Encode + Decode + std::fmt::Debug>(
    samples: impl IntoIterator<Item = T>,
) -> Vec<(String, T)> {
    let name = |sample: &T| format!("{sample:?}").chars().take_while(char::is_ascii_alphanumeric).collect();
    let named: Vec<(String, T)> = samples.into_iter().map(|sample| (name(&sample), sample)).collect();
    let read = |tag: &u8| Reader::whole::<T>(&Writer::append(Vec::new(), tag));
    let known =
        (0..=255).filter(|tag| !read(tag).is_err_and(|error| error.to_string().contains("not know variant")));
    let names: BTreeSet<&String> = named.iter().map(|(name, _)| name).collect();
    assert_eq!(names.len(), known.count(), "a variant has no sample; these have one: {names:?}");
    named
}

/// The same for other enums: `variants!(Color { Red, Green }, samples)` is a `Vec<(&str,
/// Color)>`. A variant that is not listed does not compile, and one without a sample fails the
/// test.
#[macro_export]
macro_rules! variants {
    ($kind:ident { $($variant:ident),+ $(,)? } $(but $unsent:ident)?, $samples:expr) => {{
        let mut named: Vec<(&'static str, $kind)> = Vec::new();
        for sample in $samples {
            let name = match &sample {
                $($kind::$variant { .. } => stringify!($variant),)+
                $($kind::$unsent { .. } => unreachable!("it is never encoded"),)?
            };
            named.push((name, sample));
        }
        for name in [$(stringify!($variant)),+] {
            let has_sample = named.iter().any(|(of, _)| *of == name);
            assert!(has_sample, "{}::{name} has no sample", stringify!($kind));
        }
        named
    }};
}

#[cfg(test)]
mod tests {
    #[derive(Debug, PartialEq, muster_format::Stored)]
    enum Shape {
        Dot,
        Circle(u32),
        Box { side: u32 },
    }

    #[test]
    fn samples_are_named_after_their_variants() {
        let named =
            variants!(Shape { Dot, Circle, Box }, [Shape::Dot, Shape::Box { side: 2 }, Shape::Circle(1)]);
        assert_eq!(
            named,
            [("Dot", Shape::Dot), ("Box", Shape::Box { side: 2 }), ("Circle", Shape::Circle(1))]
        );
    }

    #[test]
    #[should_panic(expected = "Shape::Circle has no sample")]
    fn a_variant_without_a_sample_is_named() {
        let _ = variants!(Shape { Dot, Circle, Box }, [Shape::Dot, Shape::Box { side: 2 }]);
    }

    #[test]
    #[should_panic(expected = "a variant has no sample")]
    fn stored_variant_without_a_sample_is_found() {
        super::every_variant([Shape::Dot, Shape::Circle(1), Shape::Circle(2)]);
    }
}
