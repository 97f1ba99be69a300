//! The set-up scripts detect missing tools.

use std::fs::File;
use std::path::Path;
use std::process::Command;

/// Whether `scripts/setup/tools.sh` finds libclang in a directory with these files.
fn finds_libclang(files: &[&str]) -> bool {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for file in files {
        File::create(folder.path().join(file)).expect("an empty file");
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/setup/tools.sh");
    let status = Command::new("sh").arg(script).arg("libclang").arg(folder.path()).status();
    status.expect("there is a shell").success()
}

#[test]
fn libclang_is_found_and_libclang_cpp_is_not_mistaken_for_it() {
    assert!(!finds_libclang(&[]));
    // Debian's package llvm without clang.
    assert!(!finds_libclang(&["libclang-cpp.so", "libclang-cpp.so.14", "libclang-cpp.so.14.0.6"]));
    assert!(finds_libclang(&["libclang-14.so.1"]));
    assert!(finds_libclang(&["libclang.so.1", "libclang-cpp.so.14"]));
    assert!(finds_libclang(&["libclang-14.so.14.0.6"]));
    assert!(finds_libclang(&["libclang.dylib"]));
}
