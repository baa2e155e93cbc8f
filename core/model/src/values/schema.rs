//! The JSON Schemas of sizes and durations. The checks of a job file know their formats.

use super::duration::Millis;
use super::size::Size;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use std::borrow::Cow;

impl JsonSchema for Size {
    fn schema_name() -> Cow<'static, str> {
        "Size".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "A size: a number with B, KiB, MiB, GiB, TiB, KB, MB, GB or TB, or a number of bytes.",
            "type": ["string", "integer"], "format": "muster-size", "examples": ["4GiB", "512MiB"]
        })
    }
}

impl JsonSchema for Millis {
    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "A duration: a number with ms, s, m, h or d.",
            "type": "string", "format": "muster-duration", "examples": ["30s", "2h", "1h30m"]
        })
    }
}
