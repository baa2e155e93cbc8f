//! The scalars of one event. The messages have only those fields of TensorBoard's `event.proto`,
//! `summary.proto` and `tensor.proto` that scalars need.

use prost::Message;

const DT_FLOAT: i32 = 1;
const DT_DOUBLE: i32 = 2;

#[derive(Message)]
struct Event {
    #[prost(int64, tag = "2")]
    step: i64,
    #[prost(message, required, tag = "5")]
    summary: Summary,
}

#[derive(Message)]
struct Summary {
    #[prost(message, repeated, tag = "1")]
    values: Vec<Value>,
}

#[derive(Message)]
struct Value {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(float, optional, tag = "2")]
    simple: Option<f32>,
    #[prost(message, required, tag = "8")]
    tensor: Tensor,
    #[prost(message, required, tag = "9")]
    metadata: Metadata,
}

#[derive(Message)]
struct Metadata {
    #[prost(message, required, tag = "1")]
    plugin: Plugin,
}

#[derive(Message)]
struct Plugin {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Message)]
struct Tensor {
    #[prost(int32, tag = "1")]
    dtype: i32,
    #[prost(bytes = "vec", tag = "4")]
    content: Vec<u8>,
    #[prost(float, repeated, tag = "5")]
    floats: Vec<f32>,
    #[prost(double, repeated, tag = "6")]
    doubles: Vec<f64>,
}

impl Value {
    fn scalar(&self) -> Option<f64> {
        let (tensor, content) = (&self.tensor, self.tensor.content.as_slice());
        match (tensor.dtype, tensor.floats.as_slice(), tensor.doubles.as_slice()) {
            // A writer may name the plugin only with the first value of a tag.
            _ if !matches!(self.metadata.plugin.name.as_str(), "" | "scalars") => None,
            (DT_FLOAT, [one], _) => Some(f64::from(*one)),
            (DT_DOUBLE, _, [one]) => Some(*one),
            (DT_FLOAT, ..) => Some(f64::from(f32::from_le_bytes(content.try_into().ok()?))),
            (DT_DOUBLE, ..) => Some(f64::from_le_bytes(content.try_into().ok()?)),
            _ => self.simple.map(f64::from),
        }
    }
}

#[derive(Message)]
struct EventTime {
    #[prost(double, tag = "1")]
    seconds: f64,
}

/// When the program has logged the event, ms since 1970. 0 if it does not say.
pub fn logged_ms(data: &[u8]) -> i64 {
    (EventTime::decode(data).unwrap_or_default().seconds * 1_000.0) as i64
}

/// The step, the tag and the value of each scalar.
pub fn of_event(data: &[u8]) -> Vec<(i64, String, f64)> {
    let Event { step, summary } = Event::decode(data).unwrap_or_default();
    summary.values.into_iter().filter_map(|one| one.scalar().map(|value| (step, one.name, value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tensor_is_a_scalar_unless_another_plugin_owns_it() {
        let values = ["scalars", "hparams"].map(|plugin| Value {
            name: plugin.to_owned(),
            simple: None,
            tensor: Tensor { dtype: DT_FLOAT, content: 0.5f32.to_le_bytes().to_vec(), ..Tensor::default() },
            metadata: Metadata { plugin: Plugin { name: plugin.to_owned() } },
        });
        let event = Event { step: 3, summary: Summary { values: values.into() } };
        assert_eq!(of_event(&event.encode_to_vec()), [(3, "scalars".to_owned(), 0.5)]);
    }
}
