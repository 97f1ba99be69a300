//! Checks that the processor has the instructions that `.cargo/config.toml` compiles in.

pub(crate) const ADVICE: &str = "Give a virtual machine the processor type `host`, or Westmere or later";

/// The names of the missing instructions. `is_x86_feature_detected` cannot tell: it assumes what is compiled in.
#[cfg(target_arch = "x86_64")]
pub(crate) fn missing_instructions() -> Option<String> {
    // Bits of ECX in leaf 1 (Intel SDM, volume 2A, CPUID).
    let needed = [
        (cfg!(target_feature = "sse4.2"), 20, "SSE4.2"),
        (cfg!(target_feature = "popcnt"), 23, "POPCNT"),
        (cfg!(target_feature = "pclmulqdq"), 1, "PCLMULQDQ"),
    ];
    let present = std::arch::x86_64::__cpuid(1).ecx;
    let missing = needed.into_iter().filter(|(is_used, bit, _)| *is_used && present & 1 << bit == 0);
    missing.map(|(.., name)| name.to_owned()).reduce(|all, name| all + ", " + &name)
}

#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn missing_instructions() -> Option<String> {
    None
}
