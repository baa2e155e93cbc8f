//! Whether the installed program can read the data. `--check-config` of 0.2.0 does not look.

use muster_model::compat::version::understood_by;
use muster_storage::MemberFile;
use std::path::Path;

pub async fn check_reads(program: &Path, dir: &Path) -> Result<(), String> {
    let ran = tokio::process::Command::new(program).arg("--version").output().await;
    let printed = ran.map(|ran| String::from_utf8_lossy(&ran.stdout).into_owned()).unwrap_or_default();
    match (printed.split_whitespace().nth(1), MemberFile::read(dir)) {
        (Some(old), Ok(Some(file))) if file.format > understood_by(old).0 => {
            Err(format!("version {old} is installed, but the data needs 0.{}.0 or later", file.format))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn old_program_is_refused_once_the_data_is_tagged() {
        let dir = tempfile::tempdir().unwrap();
        let script = r"printf '#!/bin/sh\necho muster 0.2.0' > old; chmod +x old";
        std::process::Command::new("sh").args(["-c", script]).current_dir(&dir).status().unwrap();
        let (old, dir) = (dir.path().join("old"), dir.path());
        MemberFile::claim(dir, "c1", 1).unwrap();
        assert_eq!(check_reads(&old, dir).await, Ok(()));
        MemberFile::mark(dir, 3).unwrap();
        assert!(check_reads(&old, dir).await.unwrap_err().contains("0.2.0"));
    }
}
