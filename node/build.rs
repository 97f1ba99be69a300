//! Links the check of the processor into the program.

const CHECK: &str = "src/processor.c";

fn main() {
    println!("cargo::rerun-if-changed={CHECK}");
    let features = std::env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    if features.split(',').any(|feature| feature == "pclmulqdq") {
        for object in cc::Build::new().file(CHECK).flag("-march=x86-64").compile_intermediates() {
            println!("cargo::rustc-link-arg-bins={}", object.display());
        }
    }
}
