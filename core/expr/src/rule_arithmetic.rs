//! Arithmetic between a whole number and a fraction in the rule of a queue. CEL has none, but `gpus` and `cpus`
//! can be either. Whole numbers stay integers, so `t.gpus / 2` rounds down and `t.gpus % 2` exists.

use crate::expr::ExprError;
use cel::common::ast::{CallExpr, Expr, operators};
use cel::{Context, ExecutionError, ResolveResult, Value};
use std::sync::Arc;

/// An operator of CEL, and the function that replaces it.
#[derive(Clone, Copy)]
struct Operator {
    name: &'static str,
    /// No rule can spell this name.
    function: &'static str,
    of_values: fn(Value, Value) -> ResolveResult,
    of_fractions: fn(f64, f64) -> f64,
}

const OPERATORS: [Operator; 5] = [
    Operator { name: operators::ADD, function: "@add", of_values: add, of_fractions: |a, b| a + b },
    Operator {
        name: operators::SUBSTRACT,
        function: "@sub",
        of_values: |a, b| a - b,
        of_fractions: |a, b| a - b,
    },
    Operator {
        name: operators::MULTIPLY,
        function: "@mul",
        of_values: |a, b| a * b,
        of_fractions: |a, b| a * b,
    },
    Operator {
        name: operators::DIVIDE,
        function: "@div",
        of_values: |a, b| a / b,
        of_fractions: |a, b| a / b,
    },
    Operator {
        name: operators::MODULO,
        function: "@rem",
        of_values: |a, b| a % b,
        of_fractions: |a, b| a % b,
    },
];

/// `Value` lacks the sum of bytes, which the operator has.
fn add(left: Value, right: Value) -> ResolveResult {
    match (left, right) {
        (Value::Bytes(left), Value::Bytes(right)) => {
            Ok(Value::Bytes(Arc::new([left.as_slice(), right.as_slice()].concat())))
        }
        (left, right) => left + right,
    }
}

impl Operator {
    fn compute(self, left: Value, right: Value) -> ResolveResult {
        let result = match (left, right) {
            (Value::Int(left), Value::Float(right)) => (self.of_fractions)(left as f64, right),
            (Value::Float(left), Value::Int(right)) => (self.of_fractions)(left, right as f64),
            (left, right) => return (self.of_values)(left, right),
        };
        if !result.is_finite() {
            // As between integers, this refuses the job.
            return Err(ExecutionError::DivisionByZero(Value::Float(result)));
        }
        // Without rounding, 100 times 0.07 GPUs would be above 7. Large numbers have no such digits.
        Ok(Value::Float(if result.abs() < 1e6 { (result * 1e9).round() / 1e9 } else { result }))
    }
}

/// Replaces an operator by its function. The steps of `map` and `filter` stay, because CEL recognises them, and
/// would otherwise copy the list for each element.
pub(crate) fn allow_fractions(call: &mut CallExpr) {
    let has_list = call.args.iter().any(|arg| matches!(arg.expr, Expr::List(_)));
    if let Some(operator) = OPERATORS.iter().find(|operator| operator.name == call.func_name)
        && !has_list
    {
        operator.function.clone_into(&mut call.func_name);
    }
}

/// Declares the functions that [`allow_fractions`] calls.
pub(crate) fn add_functions(context: &mut Context<'_, '_>) -> Result<(), ExprError> {
    for operator in OPERATORS {
        let function = move |left: Value, right: Value| -> ResolveResult { operator.compute(left, right) };
        let added = context.add_function(operator.function, function);
        added.map_err(|error| ExprError::Evaluate(error.to_string()))?;
    }
    Ok(())
}
