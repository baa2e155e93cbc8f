//! [`variants!`](crate::variants): samples of an enum that cannot miss a variant.

/// Names each sample after its variant: `variants!(Color { Red, Green }, samples)` is a `Vec<(&str,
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
    #[derive(Debug, PartialEq)]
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
}
