//! `workdir.start`: the folder of the workdir in which the tasks of a job start.

use crate::{JobFile, SpecCode, SpecError};
use muster_model::compat::new_settings::NEW_WORKER;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::stored::constraints::add_if_missing;

/// Maximum length in bytes. Each start order has the path.
const BYTES_MAX: usize = 1_024;

impl JobFile {
    /// The folder in which tasks start, without `.` and repeated slashes. `None` for the top of the workdir.
    #[must_use]
    pub fn start_folder(&self) -> Option<String> {
        let written = self.workdir.as_ref()?.start.as_deref()?;
        let names: Vec<&str> = written.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
        (!names.is_empty()).then(|| names.join("/"))
    }
}

pub(crate) fn fault(file: &JobFile) -> Option<SpecError> {
    let written = file.workdir.as_ref()?.start.as_deref()?;
    let is_outside = written.starts_with('/') || written.split('/').any(|name| name == "..");
    if !is_outside && written.len() <= BYTES_MAX && !written.contains(char::is_control) {
        return None;
    }
    let error =
        SpecError::at(SpecCode::InvalidValue, "workdir.start", "it is not a plain path in the workdir");
    Some(error.hint("write it relative to the workdir, as in packages/app"))
}

/// Gives the folder to all tasks.
pub(crate) fn complete(file: &JobFile, spec: &mut JobSpec) {
    let Some(start) = file.start_folder() else { return };
    for common in &mut spec.commons {
        common.process.start = Some(start.as_str().into());
        add_if_missing(common, NEW_WORKER);
    }
}

#[cfg(test)]
mod tests {
    use crate::{Format, load};
    use muster_model::compat::new_settings::has_new_setting;

    /// The folder of the task, and whether old workers are excluded. `None` if the job is refused.
    fn resolved(start: &str) -> Option<(Option<String>, bool)> {
        let text = format!("workdir: {{path: ., start: {start:?}}}\nrun: x");
        let (file, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).ok()?;
        assert!(file.to_json().contains("\"start\""));
        let common = &checked.spec.commons[0];
        Some((common.process.start.as_deref().map(str::to_owned), has_new_setting(common)))
    }

    #[test]
    fn start_folder_lies_in_the_workdir_and_needs_a_new_worker() {
        assert_eq!(resolved("./packages//app/"), Some((Some("packages/app".to_owned()), true)));
        assert_eq!(resolved("."), Some((None, false)));
        assert_eq!(["/tmp", "a/../.."].map(resolved), [None, None]);
    }
}
