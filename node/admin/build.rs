//! Lists the files of the web console, which `src/console.rs` compiles into the program.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Folder of the console, from the root of the crate.
const WEB: &str = "../web";
/// Endings of the files that are served, and their media types.
const MEDIA_TYPES: [(&str, &str); 6] = [
    (".html", "text/html; charset=utf-8"),
    (".css", "text/css; charset=utf-8"),
    (".js", "text/javascript; charset=utf-8"),
    (".json", "application/json"),
    (".svg", "image/svg+xml"),
    (".txt", "text/plain; charset=utf-8"),
];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={WEB}");
    let mut paths = Vec::new();
    list(Path::new(WEB), &mut paths)?;
    paths.sort();
    let entries: String = paths.iter().filter_map(|path| entry(path.to_str()?.strip_prefix(WEB)?)).collect();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    fs::write(out.join("console_files.rs"), format!("&[\n{entries}]\n"))
}

fn list(folder: &Path, paths: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            list(&path, paths)?;
        } else {
            paths.push(path);
        }
    }
    Ok(())
}

/// Source text for one file. `None`: the file is not served.
fn entry(path: &str) -> Option<String> {
    let (_, media_type) = MEDIA_TYPES.iter().find(|(ending, _)| path.ends_with(ending))?;
    let text = format!("include_str!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/{WEB}\", {path:?}))");
    Some(format!("File {{ path: {path:?}, media_type: {media_type:?}, text: {text} }},\n"))
}
