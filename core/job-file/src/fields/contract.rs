//! The contracts of a task's outputs: checks their fields. A schema in a
//! file is checked by the programs that have the workdir.

use std::collections::BTreeSet;

use muster_model::artifacts::contract::TaskContracts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::faults::Faults;
use crate::error::{SpecCode, SpecError};
use crate::file::{JobFile, OutputFile, TaskFile};
use muster_contract::{Files, Schema, SchemaError};
use muster_model::artifacts::contract::{
    CONTRACTS_BYTES, ColumnRules, ColumnType, Contract, Contracts, RowRange, SchemaSource,
};

/// The exact number of rows, or a table with min and max.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum RowsFile {
    Exact(u64),
    Range(RowRange),
}

/// The type of a column, or a table with its rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ColumnFile {
    Type(ColumnType),
    Rules(ColumnRules),
}

impl OutputFile {
    /// The contract of the output. `None` if it only has to exist.
    #[must_use]
    pub fn contract(&self) -> Option<Contract> {
        let rules = |column: &ColumnFile| match column {
            ColumnFile::Type(kind) => ColumnRules { kind: Some(*kind), ..ColumnRules::default() },
            ColumnFile::Rules(rules) => rules.clone(),
        };
        let contract = Contract {
            format: self.format,
            schema: self.schema.clone(),
            rows: self.rows.map(|rows| match rows {
                RowsFile::Exact(count) => RowRange { min: Some(count), max: Some(count) },
                RowsFile::Range(range) => range,
            }),
            columns: self.columns.iter().flatten().map(|(name, one)| (name.clone(), rules(one))).collect(),
            check: self.check.as_ref().map(|check| check.replace("\r\n", "\n")),
        };
        (contract != Contract::default()).then_some(contract)
    }
}

/// The contracts of the task. `None` if it has none.
pub(crate) fn resolve(task: &TaskFile, faults: &mut Faults) -> Option<TaskContracts> {
    let of = |(name, output): (&String, &OutputFile)| Some((name.clone(), output.contract()?));
    let contracts: Contracts = task.outputs.iter().filter_map(of).collect();
    if contracts.is_empty() {
        return None;
    }
    for (name, contract) in &contracts {
        for (field, message) in faults_of(contract) {
            faults.push(SpecCode::InvalidValue, &format!("outputs.{name}.{field}"), message);
        }
    }
    let text = serde_json::to_string(&contracts).ok()?;
    if text.len() > CONTRACTS_BYTES {
        let message =
            format!("the contracts have {} bytes; those of a task have at most 100 KiB", text.len());
        faults.push_with(SpecCode::TooLarge, "outputs", message, "put the schema into a file of the workdir");
    }
    TaskContracts::parse(&text)
        .map_err(|error| faults.push(SpecCode::InvalidValue, "outputs", error.to_string()))
        .ok()
}

/// The fields that are invalid, with the reasons.
fn faults_of(contract: &Contract) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut fault = |field: &str, message: String| found.push((field.to_owned(), message));
    if let Some(check) = &contract.check {
        if check.trim().is_empty() || check.contains('\0') {
            fault("check", "the command is empty or has a NUL byte".into());
        } else if check.contains("{{ ") {
            fault("check", "`check` has no templates; put the value into `env`, and use its variable".into());
        }
    }
    if let Some(RowRange { min: Some(min), max: Some(max) }) = contract.rows
        && min > max
    {
        fault("rows", format!("min is {min} and max is {max}, so no output can match"));
    }
    for (name, rules) in &contract.columns {
        let field = format!("columns.{name}");
        if let (Some(min), Some(max)) = (&rules.min, &rules.max)
            && min.as_f64() > max.as_f64()
        {
            fault(&field, format!("min is {min} and max is {max}, so no value can match"));
        }
        let has_range = rules.min.is_some() || rules.max.is_some();
        if let Some(kind) = rules.kind.filter(|kind| has_range && !kind.is_number()) {
            fault(&field, format!("min and max are for numbers, but the type is {kind}"));
        }
        if rules.values.as_ref().is_some_and(Vec::is_empty) {
            fault(&field, "`values` is empty, so no value can match".into());
        }
    }
    found
}

impl JobFile {
    /// The different schemas of the contracts, each with the field of its first use.
    #[must_use]
    pub fn schemas(&self) -> Vec<(String, &SchemaSource)> {
        let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
        for (task, file) in self.tasks.iter() {
            for (name, output) in &file.outputs {
                let new = output.schema.as_ref().filter(|source| seen.insert(format!("{source:?}")));
                found.extend(new.map(|source| (format!("tasks.{task}.outputs.{name}.schema"), source)));
            }
        }
        found
    }
}

/// The errors of schemas, as far as they show without the files of the workdir.
pub(crate) fn schema_faults(job: &JobFile, has_workdir: bool) -> Vec<SpecError> {
    let fault = |(field, source): (String, &SchemaSource)| match Schema::compile(source, &Files::default()) {
        Err(SchemaError::Invalid(reason)) => Some(SpecError::at(SpecCode::InvalidValue, field, reason)),
        Err(SchemaError::Needs(path)) if !has_workdir && job.workdir.is_none() => {
            let message = format!("the schema needs the file {path}, but the job has no workdir");
            let hint = "add `workdir: .` to the job, or write the schema into the job file";
            Some(SpecError::at(SpecCode::InvalidValue, field, message).hint(hint))
        }
        _ => None,
    };
    job.schemas().into_iter().filter_map(fault).take(muster_model::jobs::limits::ERRORS).collect()
}

#[cfg(test)]
mod tests {
    use crate::parse;
    use crate::{Format, check, load};
    use muster_model::artifacts::contract::{ColumnType, RowRange};
    use muster_model::jobs::job_spec::JobSpec;

    fn job(fields: &str) -> Result<JobSpec, String> {
        let text =
            format!("tasks: {{a: {{run: x, outputs: {{o: {{path: o.csv, {fields}}}}}}}, b: {{run: y}}}}");
        let none: [&str; 0] = [];
        let (file, checked) =
            load(text.as_bytes(), Format::Yaml, "x.yaml", &none).map_err(|e| e.first().message.clone())?;
        // A member gets the file as JSON.
        let sent = parse(file.to_json().as_bytes(), Format::Json, "job").expect("JSON");
        assert_eq!(check(&sent, None).expect("valid").spec, checked.spec);
        Ok(checked.spec)
    }

    #[test]
    fn contract_belongs_to_its_task_only() {
        let fields = "rows: 3, columns: {a: int32, b: {min: -0.5, values: [1, x]}}, check: 'echo {{x}}', \
                      schema: {required: [a]}";
        let spec = job(fields).unwrap();
        let contract =
            spec.common(&spec.tasks[0]).process.contracts.as_ref().unwrap().by_output().remove("o").unwrap();
        assert_eq!(contract.rows, Some(RowRange { min: Some(3), max: Some(3) }));
        assert_eq!(contract.columns["a"].kind, Some(ColumnType::Int32));
        assert_eq!(contract.check.as_deref(), Some("echo {{x}}"));
        assert!(spec.common(&spec.tasks[1]).process.contracts.is_none());
    }

    #[test]
    fn contract_that_cannot_hold_is_refused() {
        for (fields, reason) in [
            ("rows: {min: 2, max: 1}", "no output can match"),
            ("rows: {least: 2}", "unknown field \"least\""),
            ("columns: {a: intger}", "intger"),
            ("columns: {a: {min: 2, max: 1.5}}", "no value can match"),
            ("columns: {a: {type: string, min: 2}}", "are for numbers"),
            ("schema: {type: 7}", "is no JSON Schema"),
            ("schema: ../row.json", "is not a file of the workdir"),
            ("schema: row.json", "the job has no workdir"),
            ("check: ' '", "is empty"),
            ("format: xml", "xml"),
        ] {
            let error = job(fields).err().unwrap_or_default();
            assert!(error.contains(reason), "{fields}: {error}");
        }
    }

    #[test]
    fn contract_suggests_the_general_type_for_a_short_name() {
        let text = "tasks: {a: {run: x, outputs: {o: {path: o.csv, columns: {a: {type: int}}}}}}";
        let errors = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).err().unwrap();
        assert_eq!(errors.first().hint.as_deref(), Some("did you mean \"integer\"?"));
    }
}
