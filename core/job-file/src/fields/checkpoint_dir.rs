//! The field `checkpoint.dir`. Out of scope: links and shared file systems, which only workers know.

use super::faults::Faults;
use crate::error::SpecCode;

/// `PATH_MAX` of Linux.
const BYTES_MAX: usize = 4_096;

/// The folder without `.` and repeated slashes. `None` if it is invalid.
pub(super) fn resolve(written: &str, faults: &mut Faults) -> Option<Box<str>> {
    let names: Vec<&str> = written.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    let (why, hint) = if written.len() > BYTES_MAX || written.contains(char::is_control) {
        ("is not a plain path", "name the folder in which the program saves, as in `out`")
    } else if names.is_empty() {
        (
            "is not a folder of its own, so code and data would be saved with each checkpoint",
            "let the program save in a folder, such as `out`, and name that; a program that always saves \
             where it runs can start with `mkdir -p out && cd out`",
        )
    } else if names.contains(&"..") {
        (
            "leads out of the directory in which the task starts",
            "name a folder below it, as in `out`, or an absolute path on a shared file system",
        )
    } else if written.starts_with('~') || written.contains('$') {
        (
            "has a variable, which is not replaced here",
            "name a folder such as `out` or `runs/{{ index }}`, and let the program save there",
        )
    } else if written.contains("{{") {
        // A template may have slashes of its own. The worker checks the rendered path.
        return Some(written.into());
    } else {
        let root = if written.starts_with('/') { "/" } else { "" };
        return Some(format!("{root}{}", names.join("/")).into());
    };
    let shown: String = written.chars().take(200).collect();
    faults.push_with(SpecCode::InvalidValue, "checkpoint.dir", format!("{shown:?} {why}"), hint);
    None
}

/// The part of an absolute folder that all indices have in common. `None` for a relative folder.
pub(super) fn shared_part(dir: &str) -> Option<&str> {
    let fixed = match dir.split_once("{{") {
        Some((before, _)) => &before[..before.rfind('/')?.max(1)],
        None => dir,
    };
    fixed.starts_with('/').then_some(fixed)
}

#[cfg(test)]
mod tests {
    use crate::{Format, load};
    use muster_model::compat::order::KNOWS_VERSION_4;
    use muster_model::jobs::job_spec::TaskCommon;

    fn task(dir: &str) -> Result<TaskCommon, String> {
        let text = format!("tasks: {{a: {{run: x, checkpoint: {{dir: {dir:?}}}}}}}");
        let loaded = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]);
        loaded.map(|(_, job)| job.spec.commons[0].clone()).map_err(|errors| errors.to_string())
    }

    #[test]
    fn checkpoint_dir_is_normalised_and_needs_a_new_worker() {
        let common = task("./runs//a b/").unwrap();
        assert_eq!(common.checkpoint.unwrap().dir.as_deref(), Some("runs/a b"));
        assert_eq!(common.constraints, [KNOWS_VERSION_4]);
    }

    #[test]
    fn checkpoint_dir_with_an_absolute_path_needs_a_worker_that_shares_it() {
        for dir in ["/shared/run/", "/shared/run/job-{{ job.id }}/out"] {
            assert!(task(dir).unwrap().constraints.contains(&"directory: /shared/run".to_owned()), "{dir}");
        }
        assert_eq!(task("runs/{{ job.id }}").unwrap().constraints, [KNOWS_VERSION_4]);
    }

    #[test]
    fn checkpoint_dir_is_refused_unless_it_is_a_folder_of_its_own() {
        for (dir, why) in [
            (".", "folder of its own"),
            ("", "folder of its own"),
            ("/", "folder of its own"),
            ("../out", "leads out"),
            ("a/../../b", "leads out"),
            ("~/out", "variable"),
            ("$MUSTER_OUTPUT_DIR", "variable"),
            ("runs/{{ nothing }}", "does not exist"),
        ] {
            let error = task(dir).unwrap_err();
            assert!(error.contains("checkpoint.dir") && error.contains(why), "{dir}: {error}");
        }
    }
}
