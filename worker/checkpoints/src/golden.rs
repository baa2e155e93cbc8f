//! Golden bytes of checkpoints: the manifest in the store, whose digest is in the log, the list of
//! uploaded files, and that of files which were open for writing.

use crate::known::KnownFile;
use crate::listing::Stamp;
use crate::manifest::{DirRow, FileRow, LinkRow, Manifest, Of, sha256};
use crate::sent::Sent;
use crate::writing::Writing;
use muster_golden::{Codec, Golden};
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};

fn open(family: &str) -> Golden {
    Golden::open(family)
}

fn of() -> Of {
    Of {
        at: IndexRef::new(JobId(301), TaskNo(302), 303),
        token: Token(304),
        rank: 305,
        step: 306,
        revision: 0,
    }
}

#[test]
fn checkpoint_manifest_keeps_its_encoding() {
    let mut golden = open("checkpoint_manifest");
    let mut manifest = Manifest::new(of(), 307);
    manifest.dirs.push(DirRow { path: "step".to_owned(), mode: 0o750 });
    manifest.files.push(FileRow {
        path: "step/model.bin".to_owned(),
        size: 308,
        mode: 0o640,
        sha256: Some(sha256(b"model")),
        blake3: None,
        key: of().file_key("step/model.bin"),
    });
    manifest.links.push(LinkRow { path: "latest".to_owned(), to: "step".to_owned() });
    let stored = Codec::<Manifest> {
        encode: Manifest::encode,
        decode: |bytes| Manifest::decode(bytes, of(), None).map_err(|error| error.to_string()),
    };
    golden.coded("manifest", &manifest, &stored);
    manifest.files[0].sha256 = None;
    manifest.files[0].blake3 = Some(muster_model::artifacts::blob::BlobId::of(b"model"));
    golden.coded("only_blake3", &manifest, &stored);
    golden.bytes("manifest_key", of().manifest_key().as_bytes());
    golden.finish();
}

#[test]
fn checkpoint_sent_file_keeps_its_encoding() {
    let mut golden = open("checkpoint_sent");
    let sent = Codec::<KnownFile> {
        encode: |known| {
            let dir = tempfile::tempdir().expect("dir");
            let mut sent = Sent::load(dir.path());
            sent.commit(311);
            sent.begin(312);
            sent.add(std::slice::from_ref(known));
            std::fs::read(dir.path().join("sent")).expect("read")
        },
        decode: |bytes| {
            let dir = tempfile::tempdir().expect("dir");
            std::fs::write(dir.path().join("sent"), bytes).expect("written");
            let sent = Sent::load(dir.path());
            sent.get("step/model.bin").cloned().ok_or_else(|| "the file is not named".to_owned())
        },
    };
    let known = KnownFile {
        path: "step/model.bin".to_owned(),
        size: 313,
        stamp: Some(Stamp { dev: 314, ino: 315, size: 316, modified: (317, 318) }),
        sample: sha256(b"sample"),
        sha256: Some(sha256(b"model")),
        blake3: None,
        key: "checkpoints/key".to_owned(),
    };
    golden.coded("sent", &known, &sent);
    golden.finish();
}

#[test]
fn checkpoint_writing_file_keeps_its_encoding() {
    let mut golden = open("checkpoint_writing");
    let stored = Codec::<Writing> {
        encode: |writing| {
            let dir = tempfile::tempdir().expect("dir");
            writing.record(dir.path()).expect("written");
            std::fs::read(dir.path().join(crate::writing::FILE)).expect("read")
        },
        decode: |bytes| {
            let dir = tempfile::tempdir().expect("dir");
            std::fs::write(dir.path().join(crate::writing::FILE), bytes).expect("written");
            Writing::read(dir.path()).ok_or_else(|| "it cannot be read".to_owned())
        },
    };
    let writing = Writing { at: (319, 320), open: vec!["step/model.bin".to_owned()] };
    golden.coded("writing", &writing, &stored);
    golden.finish();
}
