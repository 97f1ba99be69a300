//! Times as devices write them. A time without a zone is in UTC, and a spelling with two readings is refused.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use time::format_description::well_known::Rfc3339;
use time::{Date, Month, OffsetDateTime, UtcDateTime, UtcOffset};

use super::epoch_time::parse_nanos;

/// What a refusal says about a value.
pub(crate) const NOT_A_TIME: &str =
    "is neither a number since 1970 nor an unambiguous time, such as RFC 3339's 2026-03-01T12:00:00Z";

const WEEKDAY: &str = r"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? )?";
const CLOCK: &str =
    r"(?<hour>\d\d?):(?<minute>\d\d?)(?::(?<second>\d\d?)(?:[.,](?<fraction>\d+))?)?(?: ?(?<half>[ap])m)?";
const COMPACT_CLOCK: &str = r"(?<hour>\d\d)(?<minute>\d\d)(?<second>\d\d)(?:[.,](?<fraction>\d+))?";
/// Abbreviations such as IST name several zones, and `UTC+2` is west of Greenwich in POSIX.
const ZONE: &str = r"(?: ?(?:z|utc|gmt|(?<sign>[+-])(?<hours>\d\d|\d\b)(?::?(?<minutes>\d\d))?))?";

/// In each, the year has four digits. It comes first, or the month has a name.
static SPELLINGS: LazyLock<[Regex; 5]> = LazyLock::new(|| {
    let time = format!("(?:(?:t|,? ){CLOCK}{ZONE})?");
    let patterns = [
        format!(r"(?<year>\d{{4}})[-/.](?<month>\d\d?)[-/.](?<day>\d\d?){time}"),
        format!(r"(?<year>\d{{4}})(?<month>\d\d)(?<day>\d\d)[t ]{COMPACT_CLOCK}{ZONE}"),
        format!(r"{WEEKDAY}(?<day>\d\d?)[ -](?<month>[a-z]{{3,9}})[ -](?<year>\d{{4}}){time}"),
        format!(r"{WEEKDAY}(?<month>[a-z]{{3,9}}) +(?<day>\d\d?),? (?<year>\d{{4}}){time}"),
        format!(r"{WEEKDAY}(?<month>[a-z]{{3,9}}) +(?<day>\d\d?) {CLOCK}{ZONE} (?<year>\d{{4}})"),
    ];
    patterns.map(|pattern| Regex::new(&format!("(?i-u)^{pattern}$")).expect("a valid pattern"))
});

/// Reads a number since 1970, or a date with or without a time.
pub(crate) fn parse_time(text: &str) -> Option<UtcDateTime> {
    // A whole payload may be a JSON string.
    let text = text.trim().trim_matches('"');
    let nanos = match parse_nanos(text) {
        Some(_) if may_be_date(text) => return None,
        Some(nanos) => nanos.into(),
        None => parse_written(text)?.unix_timestamp_nanos(),
    };
    UtcDateTime::from_unix_timestamp_nanos(nanos).ok()
}

/// Whether a number reads as YYYYMMDD, YYYYMMDDHHMM or YYMMDDHHMMSS. As a time since 1970 it would lie before 2002.
fn may_be_date(number: &str) -> bool {
    if !matches!(number.len(), 8 | 12) || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return false;
    }
    let has_century =
        matches!(&number[..2], "19" | "20") && parse_written(&format!("{}T000000", &number[..8])).is_some();
    has_century || parse_written(&format!("20{}T{}", &number[..6], &number[6..])).is_some()
}

fn parse_written(text: &str) -> Option<OffsetDateTime> {
    let other_spelling = || from_parts(&SPELLINGS.iter().find_map(|spelling| spelling.captures(text))?);
    OffsetDateTime::parse(text, &Rfc3339).ok().or_else(other_spelling)
}

fn from_parts(parts: &Captures<'_>) -> Option<OffsetDateTime> {
    let text = |name| parts.name(name).map_or("0", |part| part.as_str());
    let number = |name| text(name).parse::<u8>().ok();
    let date =
        Date::from_calendar_date(text("year").parse().ok()?, month(text("month"))?, number("day")?).ok()?;
    let hour = match (text("half"), number("hour")?) {
        ("0", hour) => hour,
        ("a" | "A", hour @ 1..=12) => hour % 12,
        (_, hour @ 1..=12) => hour % 12 + 12,
        _ => return None,
    };
    let nanos = format!("{:0<9.9}", text("fraction")).parse().ok()?;
    let local = date.with_hms_nano(hour, number("minute")?, number("second")?, nanos).ok()?;
    let offset = UtcOffset::from_hms(text("hours").parse().ok()?, text("minutes").parse().ok()?, 0).ok()?;
    Some(local.assume_offset(if text("sign") == "-" { -offset } else { offset }))
}

/// A month by its number, or by the beginning of its English name.
fn month(text: &str) -> Option<Month> {
    if let Ok(number) = text.parse::<u8>() {
        return number.try_into().ok();
    }
    let mut months = (0..12).map(|count| Month::January.nth_next(count));
    months.find(|month| month.to_string().to_lowercase().starts_with(&text.to_lowercase()))
}
