//! An upload presents the proof of its folder's previous tree, and sends only what has changed.

use crate::workers::{SOON, WORKER};
use muster_tests::Cluster;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// A user without the rights of an admin, with a folder of many objects.
struct Researcher<'a> {
    cluster: &'a Cluster,
    token: String,
    project: PathBuf,
    cache: PathBuf,
}

impl<'a> Researcher<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let line = "token create --user ann --role submitter --namespace default";
        let token = cluster.cli.run(&line.split(' ').collect::<Vec<_>>()).ok().trim().to_owned();
        let [project, cache] = ["project", "user-cache"].map(|name| cluster.dir.path().join(name));
        fs::create_dir(&project).unwrap();
        for n in 0..12_u8 {
            fs::write(project.join(format!("weights-{n}")), vec![n; 200 << 10]).unwrap();
        }
        for n in 0..100 {
            fs::write(project.join(format!("module-{n}.py")), format!("n = {n}\n")).unwrap();
        }
        Self { cluster, token, project, cache }
    }

    fn run(&self, line: &str) -> String {
        let env = [("MUSTER_TOKEN", self.token.as_str()), ("XDG_CACHE_HOME", self.cache.to_str().unwrap())];
        self.cluster.cli.run_in(&self.project, &env, &line.split(' ').collect::<Vec<_>>()).ok()
    }

    fn edit_and_run(&self, word: &str) {
        fs::write(self.project.join("main.sh"), format!("echo {word}\n")).unwrap();
        let job = self.run("run --detach --workdir . -- sh main.sh");
        assert_eq!(self.cluster.finished(job.trim().parse().unwrap(), SOON)["state"], "succeeded");
        assert_eq!(self.run(&format!("logs {}", job.trim())), format!("{word}\n"));
    }
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// A lookup renews an old object, so the times of the objects show which ones an upload has asked about.
#[test]
fn edit_asks_about_no_unchanged_object_until_the_epoch_ends() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let ann = Researcher::new(&cluster);
    let store = cluster.dir.path().join("store");
    let old = SystemTime::now() - Duration::from_secs(10 * 24 * 3_600);
    let age = |path: &Path| File::open(path).unwrap().set_modified(old).unwrap();
    let recent = || {
        let is_recent = |path: &PathBuf| {
            path.metadata().unwrap().modified().unwrap().elapsed().is_ok_and(|age| age.as_secs() < 3_600)
        };
        files_below(&store.join("blobs")).into_iter().filter(is_recent).count()
    };
    ann.edit_and_run("one");
    assert!(recent() < 40, "the small files are in packs");
    for path in files_below(&store.join("blobs")) {
        age(&path);
    }

    ann.edit_and_run("two");
    assert_eq!(recent(), 4, "a pack, the times, the manifest and its receipt");

    age(&store.join("blobs-epoch"));
    ann.edit_and_run("six");
    assert!(recent() >= 4 + 12, "the weights are renewed");
}

#[test]
fn damaged_or_foreign_memory_of_the_client_only_costs_time() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let ann = Researcher::new(&cluster);
    ann.edit_and_run("one");
    for path in files_below(&ann.cache) {
        let mut bytes = fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(&path, bytes).unwrap();
    }
    ann.edit_and_run("two");

    // With other namespaces, the proof is refused.
    let _ = cluster.cli.run(&["queue", "set", "speech", "--namespace", "speech"]).ok();
    let line = "token create --user ann --role submitter --namespace speech";
    let token = cluster.cli.run(&line.split(' ').collect::<Vec<_>>()).ok().trim().to_owned();
    ann.run("artifact put data .");
    let moved = Researcher { token, ..ann };
    moved.run("artifact put data .");
    moved.run("artifact get data@latest ../got");
    assert_eq!(fs::read(cluster.dir.path().join("got/weights-7")).unwrap(), vec![7; 200 << 10]);

    fs::remove_dir_all(&moved.cache).unwrap();
    fs::write(&moved.cache, "no folder").unwrap();
    moved.run("artifact put again .");
}
