//! Times that devices write as numbers since 1970.

use super::decimal::without_exponent;

/// Nanoseconds since 1970. The size of the number gives its unit, which is right from 1974 on: seconds, ms, us or ns.
pub(super) fn parse_nanos(text: &str) -> Option<i64> {
    let text = without_exponent(text)?;
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let digits = match whole.len() {
        ..=11 => 9,
        12..=14 => 6,
        15..=17 => 3,
        _ => 0,
    };
    format!("{whole}{fraction:0<digits$.digits$}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_a_number_gives_its_unit() {
        for text in
            ["1.70000000025E9", "1700000000.25", "1700000000250", "1700000000250000", "1700000000250000000.9"]
        {
            assert_eq!(parse_nanos(text), Some(1_700_000_000_250_000_000), "{text}");
        }
        assert_eq!(["", "-1", "1e99", "99999999999", "2026-01-01"].map(parse_nanos), [None; 5]);
    }
}
