//! Times in arguments: a duration such as `5m`, or a local time such as `08:00`, in the forms that the console reads.

use chrono::{DateTime, Datelike, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta, TimeZone};
use holdfast_node_base::clock::{Clock, SystemClock, format_rfc_3339};
use holdfast_node_base::units::duration;

const EXPECTED: &str = "expected a time such as 08:00, 'yesterday 17:13', '16 Dec 03:12:04' or 10m";

/// A number of seconds, or a length with its unit.
pub(crate) fn seconds(text: &str) -> Result<u64, &'static str> {
    text.parse()
        .ok()
        .or_else(|| u64::try_from(duration(text)?.as_millis().div_ceil(1_000)).ok())
        .ok_or("expected a duration such as 90s or 5m")
}

/// A duration means so long ago. The node checks the forms that are not read here, such as positions.
pub(crate) fn past(text: &str) -> Result<String, &'static str> {
    match short_duration(text.strip_prefix('-').unwrap_or(text)) {
        Some(length) => Ok(format!("-{length}")),
        None => absolute(text),
    }
}

/// As [`past`], where `10:30` is offset 30 of partition 10.
pub(crate) fn past_or_offsets(text: &str) -> Result<String, &'static str> {
    let is_number = |part: &str| part.parse::<u64>().is_ok();
    let is_offset =
        |pair: &str| pair.split_once(':').is_some_and(|(left, right)| is_number(left) && is_number(right));
    if !text.split(',').all(is_offset) {
        return past(text);
    }
    // Nobody writes an offset with a leading zero, and a wrong seek sends messages again or skips them.
    let is_padded = text.split(':').any(|part| part.len() > 1 && part.starts_with('0'));
    if is_padded && time_of_day(text).is_some() {
        return Err("this would be PARTITION:OFFSET; for a time of day add the day, as in 'today 08:00'");
    }
    Ok(text.to_owned())
}

/// A duration means so long from now, by the date of the cluster. The node checks the forms that are not read here.
pub(crate) fn future(text: &str) -> Result<String, &'static str> {
    let Some(text) = short_duration(text) else { return absolute(text) };
    let length = duration(&text).unwrap_or_default();
    let end = u64::try_from(length.as_millis()).ok().and_then(|ms| SystemClock::new().wall().checked_add(ms));
    end.map(|_| text).ok_or("this time is too far away")
}

/// A duration as the node reads it: `10m` for `10 min`.
fn short_duration(text: &str) -> Option<String> {
    let mut long_units = [("min", "m"), ("days", "d"), ("day", "d")].into_iter();
    let short = long_units.find_map(|(long, short)| Some(format!("{}{short}", text.strip_suffix(long)?)));
    Some(short.unwrap_or_else(|| text.to_owned())).filter(|short| duration(short).is_some())
}

/// Converts a local time to RFC 3339. Any other form stays as it is.
fn absolute(text: &str) -> Result<String, &'static str> {
    let now = i64::try_from(SystemClock::new().wall()).ok().and_then(DateTime::from_timestamp_millis);
    let today = now.unwrap_or_default().with_timezone(&Local).date_naive();
    // The console reads a date alone as midnight in UTC.
    if let Ok(date) = NaiveDate::parse_from_str(text, "%Y-%m-%d") {
        return Ok(format!("{date}T00:00:00Z"));
    }
    let Some(time) = local_time(text, today) else {
        let is_mistyped = text.contains([' ', ':']) && !text.contains('-');
        return if is_mistyped { Err(EXPECTED) } else { Ok(text.to_owned()) };
    };
    // The hour that summer time skips is read as the next one.
    let in_zone = |time: NaiveDateTime| Local.from_local_datetime(&time).earliest();
    let time = in_zone(time).or_else(|| in_zone(time.checked_add_signed(TimeDelta::hours(1))?));
    time.and_then(|time| u64::try_from(time.timestamp_millis()).ok()).map(format_rfc_3339).ok_or(EXPECTED)
}

/// Reads a day, a time of day, or both. The defaults are `today` and midnight.
fn local_time(text: &str, today: NaiveDate) -> Option<NaiveDateTime> {
    let mut text = text.to_lowercase();
    if text.starts_with(|first: char| first.is_ascii_digit()) && text.contains('-') {
        text = text.replacen('t', " ", 1);
    }
    let mut words: Vec<&str> = text.split_whitespace().collect();
    let time = time_of_day(words.last()?);
    if time.is_some() {
        words.pop();
    }
    let date = match words[..] {
        [] | ["today"] => today,
        ["yesterday"] => today.pred_opt()?,
        ["tomorrow"] => today.succ_opt()?,
        [date] => NaiveDate::parse_from_str(date, "%Y-%m-%d").ok()?,
        [day, month] => {
            NaiveDate::parse_from_str(&format!("{day} {month} {}", today.year()), "%d %b %Y").ok()?
        }
        [_, _, year] if year.len() == 4 => NaiveDate::parse_from_str(&words.join(" "), "%d %b %Y").ok()?,
        _ => return None,
    };
    Some(date.and_time(time.unwrap_or_default()))
}

/// Reads `8:00`, `08:00` or `08:00:30`.
fn time_of_day(text: &str) -> Option<NaiveTime> {
    let has_two_digits = text.split(':').skip(1).all(|part| part.len() == 2);
    let time =
        NaiveTime::parse_from_str(text, "%H:%M:%S").or_else(|_| NaiveTime::parse_from_str(text, "%H:%M"));
    time.ok().filter(|_| has_two_digits)
}

/// The length of something that lasts, such as a maintenance.
pub(crate) fn length(text: &str) -> Result<std::time::Duration, String> {
    let length = holdfast_node_base::units::duration(text)
        .filter(|length| (1..=u32::MAX.into()).contains(&length.as_secs()));
    length.ok_or_else(|| "write a time of at least one second, such as 30m or 2h".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_is_one_of_today_unless_a_day_is_named() {
        let today = NaiveDate::from_ymd_opt(2027, 1, 1).unwrap();
        for (text, expected) in [
            ("8:00", "2027-01-01 08:00:00"),
            ("23:59:58", "2027-01-01 23:59:58"),
            ("today", "2027-01-01 00:00:00"),
            ("Yesterday 17:13", "2026-12-31 17:13:00"),
            ("16 Dec 03:12", "2027-12-16 03:12:00"),
            ("6 dec 2026", "2026-12-06 00:00:00"),
            ("2026-12-16T03:12", "2026-12-16 03:12:00"),
        ] {
            assert_eq!(
                local_time(text, today).map(|time| time.to_string()).as_deref(),
                Some(expected),
                "{text}"
            );
        }
        for text in ["24:00", "8:0", "08:60", "30 Feb 08:00", "soon 08:00"] {
            assert_eq!(past(text), Err(EXPECTED), "{text}");
        }
    }

    #[test]
    fn the_forms_of_the_node_reach_it() {
        for text in
            ["first", "now", "-1h", "1798761600000.3.12", "2026-12-31T12:00:00Z", "2026-12-31T12:00:00+01:00"]
        {
            assert_eq!(past(text).as_deref(), Ok(text));
        }
        assert_eq!(past("-10 min").as_deref(), Ok("-10 m"));
        assert_eq!(future("2days").as_deref(), Ok("2d"));
    }

    #[test]
    fn an_offset_is_never_taken_for_a_time_of_day() {
        for text in ["10:30", "0:0", "3:1200,4:7"] {
            assert_eq!(past_or_offsets(text).as_deref(), Ok(text));
        }
        assert!(past_or_offsets("08:00").is_err());
        assert!(past_or_offsets("today 08:00").unwrap().ends_with('Z'));
    }
}
