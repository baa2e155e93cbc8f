//! Tests of the images of a worker, with shell scripts as engines.

use super::*;
use muster_model::jobs::image_version::fallback_key;
use serde_json::json;

fn version(id: &str, digests: &[&str]) -> Version {
    Version { id: id.into(), digests: digests.iter().map(|digest| (*digest).to_owned()).collect() }
}

#[test]
fn image_version_is_its_id_and_the_digests_of_registries() {
    let answer = json!([{"Id": "077c", "Architecture": "amd64", "Digest": "sha256:55",
        "RepoDigests": ["docker.io/library/python@sha256:55", "localhost/x@sha256:66"]}]);
    let found = Version::of(&answer).unwrap();
    assert_eq!(found, (version("sha256:077c", &["sha256:55"]), "amd64".to_owned()));
    assert_eq!(Version::read(found.0.write().as_bytes()), found.0);
    assert!(found.0.is(&version("sha256:077c", &[])) && found.0.is(&version("x", &["sha256:55"])));
    assert!(!found.0.is(&version("x", &["sha256:77"])));
    assert_eq!(Version::of(&json!([])), None);
}

#[test]
fn image_of_a_job_is_pulled_by_its_digest() {
    let pin = version("sha256:077c", &["sha256:55"]);
    for (image, without, with) in [
        ("python:3.12", "docker.io/library/python:3.12", "docker.io/library/python@sha256:55"),
        ("team/x", "docker.io/team/x", "docker.io/team/x@sha256:55"),
        ("host:5000/x", "host:5000/x", "host:5000/x@sha256:55"),
        ("host:5000/x:1", "host:5000/x:1", "host:5000/x@sha256:55"),
    ] {
        assert_eq!(wanted(image, None).as_deref(), Some(without));
        assert_eq!(wanted(image, Some(&pin)).as_deref(), Some(with));
    }
    assert_eq!(wanted("localhost/x", Some(&version("sha256:077c", &[]))), None);
}

/// An engine that has no image at first. `pull` takes a moment and is counted.
fn engine(dir: &std::path::Path) -> Engine {
    let program = dir.join("engine");
    let arch = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    let image = json!([{"Id": "7", "Architecture": arch, "RepoDigests": ["a/b@sha256:5"]}]);
    let script = format!(
        "cd {dir}\ncase $1 in\n\
         pull) echo x >> pulls; touch there;;\n\
         images) [ ! -e there ] || echo sha256:7;;\n\
         rmi) echo $* >> removals; rm there;;\n\
         image) [ -e there ] || {{ echo 'Error: image not known' >&2; exit 125; }}\n\
         echo '{image}';;\n\
         esac\n",
        dir = dir.display()
    );
    std::fs::write(&program, script).unwrap();
    let options = vec![program.display().to_string()];
    Engine { options, ..Engine::new(Runtime::Podman, "/bin/sh".into()) }
}

#[tokio::test]
async fn image_that_the_engine_rejects_has_a_reason_of_one_line() {
    let options = vec!["-c".into(), "echo invalid reference format >&2; exit 125".into()];
    let engine = Engine { options, ..Engine::new(Runtime::Podman, "/bin/sh".into()) };
    let reason = inspect(&engine, "x").await.err();
    assert_eq!(
        reason.map(|why| why.detail).as_deref(),
        Some("cannot use image \"x\": invalid reference format")
    );
}

#[tokio::test]
async fn image_is_pulled_once_for_all_attempts_that_wait_for_it() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
    let images = Images::new(vec![engine(top.path())], store.clone(), top.path().into());
    let container = Container { image: "python".into(), ..Container::default() };
    let never = Container { pull: Pull::Never, ..container.clone() };
    let refused = images.get(never, 7, Asker::default()).await.unwrap_err();
    assert!(
        matches!(&refused, Outcome::Launch(reason) if reason.detail.contains("`pull: never`")),
        "{refused:?}"
    );
    let all = (1..=5).map(|_| images.get(container.clone(), 7, Asker::default()));
    for image in futures::future::join_all(all).await {
        assert_eq!(image.unwrap().id, "sha256:7");
    }
    assert_eq!(std::fs::read_to_string(top.path().join("pulls")).unwrap(), "x\n");
    // The next attempt of the job must not get another version.
    let key = pin_key(8, Runtime::Podman, "python");
    store.put_at(&key, Bytes::from("sha256:6\n")).await.unwrap();
    let refused = images.get(container.clone(), 8, Asker::default()).await.unwrap_err();
    assert!(
        matches!(&refused, Outcome::Launch(reason) if reason.detail.contains("(sha256:6)")),
        "{refused:?}"
    );
    let docker = Container { runtime: Some(Runtime::Docker), ..container };
    let refused = images.get(docker, 7, Asker::default()).await.unwrap_err();
    assert_eq!(
        refused,
        Outcome::Launch(Unstarted::of_message("this worker cannot run containers with docker"))
    );
}

#[tokio::test]
async fn image_version_that_the_worker_lacks_is_named_with_the_next_step() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
    let script = "case $1 in pull) echo manifest unknown;; *) echo image not known;; esac >&2; exit 125";
    let options = vec!["-c".to_owned(), script.to_owned(), "podman".to_owned()];
    let engine = Engine { options, ..Engine::new(Runtime::Podman, "/bin/sh".into()) };
    let images = Images::new(vec![engine], store.clone(), top.path().into());
    for (job, pin, pull, why) in [
        (1, "sha256:6", Pull::Never, NO_REGISTRY),
        (2, "sha256:6\nsha256:55", Pull::Never, NO_PULL),
        (3, "sha256:6\nsha256:55", Pull::Missing, NO_REGISTRY),
    ] {
        store.put_at(&pin_key(job, Runtime::Podman, "x"), Bytes::from(pin)).await.unwrap();
        let container = Container { image: "x".into(), pull, ..Container::default() };
        let reason = format!(
            "image \"x\" is not on this worker in the version that the job uses (sha256:6), and {why}; to use \
             another version, submit a new job"
        );

        assert_eq!(
            images.get(container, job, Asker::default()).await.unwrap_err(),
            Outcome::Launch(CauseKind::Image.because(reason))
        );
    }
}

#[tokio::test]
async fn image_that_is_built_again_is_used_by_new_jobs_only() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
    // It is called with `image inspect NAME`. `$0` is a file with the ID that the tag means.
    let script = r#"case $3 in sha256:*) id=$3;; *) id=$(cat "$0");; esac; echo "[{\"Id\": \"$id\"}]""#;
    let tag = top.path().join("tag");
    let options = vec!["-c".to_owned(), script.to_owned(), tag.display().to_string()];
    let engine = Engine { options, ..Engine::new(Runtime::Podman, "/bin/sh".into()) };
    let images = Images::new(vec![engine], store, top.path().into());
    let container = Container { image: "localhost/x".into(), ..Container::default() };
    for (built, job, used) in [("1", 7, "1"), ("2", 7, "1"), ("2", 8, "2"), ("2", 7, "1"), ("3", 9, "3")] {
        std::fs::write(&tag, built).unwrap();
        let image = images.get(container.clone(), job, Asker::default()).await.unwrap();
        assert_eq!(image.id, format!("sha256:{used}"), "job {job} after build {built}");
    }
}

/// An engine whose registry has the version in the file `remote`, and whose machine has that in `local`.
fn engine_with_registry(dir: &Path) -> Engine {
    let script = r#"cd "$0"; case $1 in
        pull) echo x >> pulls; [ -e silent ] && exec sleep 600
            cp remote local 2> /dev/null || { echo manifest unknown >&2; exit 125; };;
        image) case $3 in sha256:*) id=$3;; *) id=$(cat local);; esac
            echo "[{\"Id\": \"$id\", \"RepoDigests\": [\"r/x@sha256:d${id#sha256:}\"]}]";;
        esac"#;
    std::fs::write(dir.join("local"), "1").unwrap();
    let options = vec!["-c".to_owned(), script.to_owned(), dir.display().to_string()];
    Engine { options, ..Engine::new(Runtime::Podman, "/bin/sh".into()) }
}

#[tokio::test]
async fn image_tag_is_resolved_once_for_each_job_unless_pull_says_otherwise() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
    let images = Images::new(vec![engine_with_registry(top.path())], store.clone(), top.path().into());
    let usual = Container { image: "r.example/x".into(), ..Container::default() };
    let missing = Container { prefers_local: true, ..usual.clone() };
    let never = Container { pull: Pull::Never, ..usual.clone() };
    for (pushed, container, job, used, pulls) in [
        (Some("2"), &usual, 7, "2", 1),
        (Some("3"), &usual, 7, "2", 1),
        (Some("3"), &missing, 8, "2", 1),
        (Some("3"), &never, 9, "2", 1),
        (Some("3"), &usual, 10, "3", 2),
        (Some("3"), &usual, 7, "2", 2),
        (None, &usual, 11, "3", 3),
    ] {
        match pushed {
            Some(version) => std::fs::write(top.path().join("remote"), version).unwrap(),
            None => std::fs::remove_file(top.path().join("remote")).unwrap(),
        }
        let indices = (0..3).map(|_| images.get(container.clone(), job, Asker::default()));
        for image in futures::future::join_all(indices).await {
            assert_eq!(image.unwrap().id, format!("sha256:{used}"), "job {job}");
        }
        assert_eq!(std::fs::read_to_string(top.path().join("pulls")).unwrap().lines().count(), pulls);
        let note = store.get_at(&fallback_key(job, &usual.image)).await.ok();
        assert_eq!(note.is_some(), pushed.is_none(), "job {job}");
    }
}

#[tokio::test]
async fn image_of_the_machine_runs_after_one_wait_for_a_silent_registry() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
    let images = Images::new(vec![engine_with_registry(top.path())], store.clone(), top.path().into());
    std::fs::write(top.path().join("silent"), "").unwrap();
    let container = Container { image: "r.example/x".into(), ..Container::default() };

    let jobs = (1..=3).map(|job| images.get(container.clone(), job, Asker::default()));
    for image in futures::future::join_all(jobs).await {
        assert_eq!(image.unwrap().id, "sha256:1");
    }

    assert_eq!(std::fs::read_to_string(top.path().join("pulls")).unwrap(), "x\n");
    let note = store.get_at(&fallback_key(3, &container.image)).await.unwrap();
    assert_eq!(note, "cannot reach the registry of image \"r.example/x\": it does not answer");
}

#[tokio::test]
async fn image_is_removed_only_if_the_worker_brought_it_and_nothing_holds_it() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
    let images = Images::new(vec![engine(top.path())], store, top.path().into());
    let container = Container { image: "python".into(), pull: Pull::Always, ..Container::default() };
    let nothing = Retention { bytes: 0, unused_ms: 0 };
    let removals = || std::fs::read_to_string(top.path().join("removals")).unwrap_or_default();
    let image = images.get(container.clone(), 7, Asker::default()).await.unwrap();
    images.tidy(nothing, wall_ms()).await;
    assert_eq!(removals(), "");
    drop(image);
    images.tidy(nothing, wall_ms()).await;
    assert_eq!(removals(), "rmi --no-prune sha256:7\n");
    // An operator brings the image, and the worker pulls it again.
    std::fs::write(top.path().join("there"), "").unwrap();
    images.get(container, 8, Asker::default()).await.unwrap();
    assert_eq!(std::fs::read_to_string(top.path().join("pulls")).unwrap(), "x\nx\n");
    images.tidy(nothing, wall_ms()).await;
    assert_eq!(removals().lines().count(), 1);
}

#[tokio::test]
async fn apptainer_has_an_image_in_a_file() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
    // It is called with `pull --force --disable-cache FILE docker://IMAGE`.
    let options = vec!["-c".to_owned(), "echo $5 >> $4".to_owned(), "apptainer".to_owned()];
    let engine = Engine { options, ..Engine::new(Runtime::Apptainer, "/bin/sh".into()) };
    let images = Images::new(vec![engine], store, top.path().into());
    let of = |image: &str, pull| {
        images.get(Container { image: image.into(), pull, ..Container::default() }, 7, Asker::default())
    };
    assert_eq!(of("/data/x.sif", Pull::Missing).await.unwrap().id, "/data/x.sif");
    assert!(of("python", Pull::Never).await.is_err());
    for pull in [Pull::Missing, Pull::Missing, Pull::Never, Pull::Always] {
        let image = of("python", pull).await.unwrap();
        assert_eq!(std::fs::read_to_string(image.id).unwrap(), "docker://docker.io/library/python\n");
    }
    images.tidy(Retention { bytes: 0, unused_ms: 0 }, wall_ms()).await;
    assert!(of("python", Pull::Never).await.is_err());
}

#[tokio::test]
async fn image_is_not_inspected_again_while_the_store_of_podman_is_unchanged() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
    let catalog = top.path().join("vfs-images");
    std::fs::create_dir(&catalog).unwrap();
    std::fs::write(catalog.join("images.lock"), "").unwrap();
    // `$0` is the store. Its list is the ID that the tag means.
    let script = r#"case $1 in
        info) echo "{\"graphRoot\": \"$0\", \"graphDriverName\": \"vfs\"}";;
        *) printf x >> "$0/calls"; echo "[{\"Id\": \"$(cat "$0/vfs-images/images.json")\"}]";;
        esac"#;
    let options = vec!["-c".to_owned(), script.to_owned(), top.path().display().to_string()];
    let engine = Engine { options, ..Engine::new(Runtime::Podman, "/bin/sh".into()) };
    let images = Images::new(vec![engine], store, top.path().into());
    let container = Container { image: "localhost/x".into(), ..Container::default() };
    for (job, built, calls) in [(1, "1", 1), (2, "1", 2), (3, "1", 2), (4, "2", 3), (5, "2", 3)] {
        std::fs::write(catalog.join("images.json"), built).unwrap();
        let image = images.get(container.clone(), job, Asker::default()).await.unwrap();
        assert_eq!(image.id, format!("sha256:{built}"), "job {job}");
        assert_eq!(std::fs::read(top.path().join("calls")).unwrap().len(), calls, "job {job}");
    }
}

#[tokio::test]
async fn private_image_serves_only_namespaces_that_the_registry_has_accepted() {
    let script = r#"cd "$0"; case $1 in
        pull) [ -n "$REGISTRY_AUTH_FILE$APPTAINER_AUTH_FILE" ] || { echo unauthorized >&2; exit 1; }
            touch there $4;;
        image) [ -e there ] || { echo image not known >&2; exit 1; }; echo '[{"Id": "7"}]';;
        esac"#;
    for runtime in [Runtime::Podman, Runtime::Apptainer] {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let options = vec!["-c".to_owned(), script.to_owned(), top.path().display().to_string()];
        let engine = Engine { options, ..Engine::new(runtime, "/bin/sh".into()) };
        let secret = muster_model::access::secret::SecretValue::new(b"ann:x".to_vec());
        let login = Login::create(top.path(), &secret, "x").unwrap();
        for (namespace, login, image, is_given) in [
            ("vision", Some(&login), "x", true),
            ("vision", None, "x", true),
            ("speech", None, "x", false),
            ("speech", None, "sha256:7", false),
            ("speech", None, "x@sha256:5", false),
            ("speech", Some(&login), "x", true),
        ] {
            // The record survives a restart.
            let images = Images::new(vec![engine.clone()], store.clone(), top.path().into());
            // With apptainer, the worker itself would ask the real registry.
            let prefers_local = runtime == Runtime::Apptainer;
            let container = Container { image: image.into(), prefers_local, ..Container::default() };
            let job = if namespace == "vision" { 7 } else { 8 };
            let got = images.get(container, job, Asker { namespace, login }).await;
            assert_eq!(got.is_ok(), is_given, "{namespace} {image}: {got:?}");
            if let Ok(got) = got {
                assert!(!images.lend(&got, top.path()).unwrap().id.contains("/private/"));
            }
        }
    }
}

#[tokio::test]
async fn apptainer_runs_what_the_tag_meant_at_the_first_start_of_each_job() {
    let digest = Arc::new(Mutex::new(None::<String>));
    let told = digest.clone();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let name = format!("{}/x", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        use std::io::{BufRead, BufReader, Write};
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty).unwrap();
            let found =
                told.lock().as_ref().map(|digest| format!("200 OK\r\ndocker-content-digest: {digest}"));
            write!(stream, "HTTP/1.1 {}\r\n\r\n", found.as_deref().unwrap_or("502 Away")).unwrap();
        }
    });
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
    // The file of an image has the name under which it was pulled.
    let options = vec!["-c".to_owned(), r#"printf %s "$5" > "$4""#.to_owned(), "sh".to_owned()];
    let engine = Engine { options, ..Engine::new(Runtime::Apptainer, "/bin/sh".into()) };
    let images = Images::new(vec![engine], store.clone(), top.path().into());
    let container = Container { image: format!("{name}:1"), ..Container::default() };
    let of = |digit: &str| format!("sha256:{}", digit.repeat(64));
    for (job, pushed, runs) in [(1, Some("a"), "a"), (2, Some("b"), "b"), (3, None, "b"), (1, Some("c"), "a")]
    {
        *digest.lock() = pushed.map(of);
        let image = images.get(container.clone(), job, Asker::default()).await.unwrap();
        assert_eq!(std::fs::read_to_string(&image.id).unwrap(), format!("docker://{name}@{}", of(runs)));
        let note =
            store.get_at(&muster_model::jobs::image_version::fallback_key(job, &container.image)).await;
        assert_eq!(note.is_ok(), pushed.is_none(), "job {job}");
    }
}
