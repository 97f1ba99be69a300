//! Numbers and times in sentences.

/// A number with commas: `18,240`.
pub fn number(value: u64) -> String {
    if value < 1_000 { value.to_string() } else { format!("{},{:03}", number(value / 1_000), value % 1_000) }
}

/// A number and its noun: `1 message`, `2 messages`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(count), if count == 1 { "" } else { "s" })
}

/// Several items: `1, 4 and 7`. Of more than nine it names eight: `0, 1, 2, 3, 4, 5, 6, 7 and 8 more`.
pub fn listed(items: &[String]) -> String {
    const NAMED_MAX: usize = 8;
    let (first, rest) = items.split_at(items.len().saturating_sub(1).min(NAMED_MAX));
    let last = if rest.len() > 1 { format!("{} more", rest.len()) } else { rest.concat() };
    if first.is_empty() { last } else { format!("{} and {last}", first.join(", ")) }
}

/// A rate with one decimal below 10: `0.5/s`, `47/s`.
pub fn rate(per_second: f64) -> String {
    format!("{per_second:.*}/s", usize::from(per_second < 10.0))
}

/// A size in its largest unit: `1.5 GiB`, `150 MiB`.
pub fn size(bytes: u64) -> String {
    scaled(bytes as f64, 1_024.0, ["B", "KiB", "MiB", "GiB", "TiB"])
}

/// A rate of bytes in the unit of networks: `20 Mbit/s`.
pub fn bit_rate(bytes_per_second: u64) -> String {
    scaled(bytes_per_second as f64 * 8.0, 1_000.0, ["bit/s", "kbit/s", "Mbit/s", "Gbit/s", "Tbit/s"])
}

/// A value with at most three digits. Each unit is `step` times the one before it.
fn scaled(mut value: f64, step: f64, units: [&str; 5]) -> String {
    let mut unit = 0;
    while value.round() >= 1_000.0 && unit + 1 < units.len() {
        value /= step;
        unit += 1;
    }
    let decimals = i32::from(value < 100.0) + i32::from(value < 10.0);
    let precision = 10_f64.powi(decimals);
    format!("{} {}", (value * precision).round() / precision, units[unit])
}

/// A length of time in its largest unit: `13 min`.
pub fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => counted(seconds / 86_400, "day"),
    }
}

/// A text that cannot act in a terminal or a log. Control characters, ends of lines and the marks that turn text round are
/// written as in JSON, so a string of JSON keeps its value.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => shown.push_str("\\n"),
            '\0'..='\u{1f}'
            | '\u{7f}'..='\u{9f}'
            | '\u{61c}'
            | '\u{200e}'
            | '\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' => {
                shown += &format!("\\u{:04x}", u32::from(character));
            }
            _ => shown.push(character),
        }
    }
    shown
}

/// As [`printable`], for a text whose line feeds are the program's own.
pub fn printable_lines(text: &str) -> String {
    text.split('\n').map(printable).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_bit_rates_have_at_most_three_digits() {
        let sizes = [0, 999, 1_000, 150 << 20, 3 << 29].map(size);
        assert_eq!(sizes, ["0 B", "999 B", "0.98 KiB", "150 MiB", "1.5 GiB"]);
        assert_eq!(
            [150_000, 2_480_000, 124_990_000].map(bit_rate),
            ["1.2 Mbit/s", "19.8 Mbit/s", "1 Gbit/s"]
        );
    }

    #[test]
    fn a_long_list_names_its_first_items_and_counts_the_rest() {
        let of = |count| listed(&(0..count).map(|id: u32| id.to_string()).collect::<Vec<_>>());
        assert_eq!([of(1), of(3)], ["0", "0, 1 and 2"]);
        assert_eq!([of(9), of(16)], ["0, 1, 2, 3, 4, 5, 6, 7 and 8", "0, 1, 2, 3, 4, 5, 6, 7 and 8 more"]);
    }
}
