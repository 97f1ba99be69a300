//! Numbers and times in sentences.

/// A number with commas: `18,240`.
pub(super) fn number(value: u64) -> String {
    if value < 1_000 { value.to_string() } else { format!("{},{:03}", number(value / 1_000), value % 1_000) }
}

/// A number and its noun: `1 message`, `2 messages`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(count), if count == 1 { "" } else { "s" })
}

/// A rate with one decimal below 10: `0.5/s`, `47/s`.
pub(super) fn rate(per_second: f64) -> String {
    format!("{per_second:.*}/s", usize::from(per_second < 10.0))
}

/// A length of time in its largest unit: `13 min`.
pub(super) fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => counted(seconds / 86_400, "day"),
    }
}
