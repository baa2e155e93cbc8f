//! Golden bytes of `member.toml`.

use muster_golden::Codec;
use muster_storage::MemberFile;

#[test]
fn golden_encoding_of_member_files() {
    let mut golden = super::open("member_file");
    let file = Codec::<MemberFile> {
        encode: |file| {
            let dir = tempfile::tempdir().expect("dir");
            file.clone().start(dir.path()).expect("written");
            std::fs::read(dir.path().join("member.toml")).expect("read")
        },
        decode: |bytes| {
            let dir = tempfile::tempdir().expect("dir");
            std::fs::write(dir.path().join("member.toml"), bytes).expect("written");
            match MemberFile::read(dir.path()) {
                Ok(Some(file)) => Ok(file),
                Ok(None) => Err("it is not found".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        },
    };
    let dir = tempfile::tempdir().expect("dir");
    let mut sample = MemberFile::claim(dir.path(), "c0ffee", 301).expect("a fresh directory");
    // The number rises with each release, and the layout stays.
    sample.format = 1;
    golden.coded("member_file", &sample, &file);
    golden.finish();
}
