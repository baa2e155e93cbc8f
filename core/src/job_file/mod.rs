//! Converts a job file to the model. The CLI and all members use the same code, so a member accepts
//! every file that `muster validate` accepts. Out of scope: reading files (the CLI), and uploading
//! `workdir` (the blob store). Nothing here is evaluated in apply.
//!
//! The steps are: bytes → [`parse`] → [`JobFile`] (as written) → [`check`] →
//! [`JobSpec`](crate::model::job_spec::JobSpec) (numbers instead of names, resolved parameters) →
//! [`SpecBytes`] in the log. `check` compiles templates and expressions once, and the leader
//! evaluates them with [`Renderer`] and [`Expressions`].

mod array;
mod array_file;
mod artifacts;
mod automation;
pub mod batch;
mod brackets;
mod budget;
mod bytes;
mod cache;
mod calendar;
mod catalog;
mod common;
mod container;
mod contract;
mod deadline;
mod diagnose;
mod error;
mod expr;
mod expr_facts;
mod expr_syntax;
mod file;
#[cfg(test)]
mod fuzz;
mod gang;
mod graph;
mod imports;
mod joined_lines;
mod lease;
pub mod limits;
#[cfg(test)]
mod messages_test;
mod names;
mod new_params;
mod notify;
mod options;
mod param_file;
mod param_use;
mod params;
mod parse;
mod placing;
mod policy;
mod request;
mod resolve;
mod resources;
mod route;
mod rule_use;
mod run_text;
mod schema;
pub mod script;
mod script_arguments;
mod secrets;
mod service;
mod service_file;
#[cfg(test)]
mod service_test;
mod shell_use;
mod slo;
mod slurm;
mod slurm_batch;
mod slurm_commands;
mod slurm_options;
mod slurm_start;
pub mod slurm_tools;
mod slurm_use;
mod slurm_values;
mod speeds;
pub mod srun;
pub mod stop_if;
mod syntax;
mod tables;
mod template;
mod template_numbers;
mod template_use;
#[cfg(test)]
mod tests;
mod text;
mod timeout;
mod tree;
mod unquoted;
mod unsupported;
mod valid_rest;
mod value;
mod when_trial;
mod written_values;

pub use array_file::{ArrayFile, AxisFile, MatrixFile};
pub use automation::{BackfillFile, ScheduleFile, TriggerFile, check_definition, check_without_event};
pub use budget::BudgetFile;
pub use bytes::{SpecBytes, SpecBytesError};
pub use calendar::Calendar;
pub use catalog::{CATALOG_USES_MAX, render_artifacts};
pub use container::{ContainerFile, ContainerPull, ContainerRuntime};
pub use contract::{ColumnFile, RowsFile};
pub use error::{SpecCode, SpecError, SpecErrors, SpecWarning, nearest};
pub use expr::{ExprError, Expressions};
pub use expr_facts::{TaskFacts, WhenFacts, WorkerFacts, WorkerValue};
pub use file::{CompatFile, DefaultsFile, JobFile, OutputFile, TaskFile};
pub use gang::{ElasticFile, TopologyFile};
pub use imports::ReadImport;
pub use new_params::with_params;
pub use notify::{ApproveFile, NotifyFile, without_urls};
pub use options::RunOptions;
pub use param_file::ParamFile;
pub use parse::{Format, parse};
pub use placing::AfterFile;
pub use policy::signal_number;
pub use policy::{
    BackoffFile, CheckpointFile, ExitZeroFile, LogActionFile, LogRuleFile, RetryFile, RetryOnFile, RuleFile,
    SpotFile,
};
pub use request::{Fraction, GpuTable, GpusFile, LinkFile, ResourcesFile};
pub use resolve::{Checked, check, line_of, load, load_with};
pub use route::{ROUTE_BYTES_MAX, RouteFile, is_route_name, load_route};
pub use schema::job_schema;
pub use script::is_script;
pub use secrets::SecretsFile;
pub use service_file::{DeployFile, ServiceFile};
pub use slo::{FreshnessFile, SloFile};
pub use template::{Rendered, Renderer, TemplateError};
pub use text::read_text;
pub use timeout::TimeoutFile;
pub use value::{Cpus, NeedFile, NeedsFile, Ordered, RunFile, Texts, WhenEnd, WorkdirFile, null_is_absent};
