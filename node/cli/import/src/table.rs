//! A CSV file as programs and spreadsheets save it. A column that is not known refuses the file: it may hold a restriction.

use crate::report::{Place, Report};
use crate::source::Source;

/// The cells of a row in the order of the known columns. `None`: the file has no such column.
pub(crate) type Row<const N: usize> = (Place, [Option<String>; N]);

fn normalized(name: &str) -> String {
    name.chars().filter(|char| char.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// The text from its header on.
fn from_header(text: &str) -> &str {
    let is_header =
        |line: &str| !line.trim_start_matches('"').starts_with("sep=") && line.contains(char::is_alphabetic);
    &text[text.split_inclusive('\n').take_while(|line| !is_header(line)).map(str::len).sum()..]
}

/// Whether the header has this name.
pub(crate) fn has_column(source: &Source, name: &str) -> bool {
    from_header(&source.text)
        .lines()
        .next()
        .is_some_and(|header| normalized(header).contains(&normalized(name)))
}

/// The rows that are not empty. Each of `columns` has its spellings, with `|` between them. Cells are not trimmed.
pub(crate) fn rows<const N: usize>(source: &Source, columns: [&str; N], report: &mut Report) -> Vec<Row<N>> {
    let table = from_header(&source.text);
    let separator =
        table.bytes().take_while(|byte| *byte != b'\n').find(|byte| b",;\t|".contains(byte)).unwrap_or(b',');
    let mut reader =
        csv::ReaderBuilder::new().delimiter(separator).flexible(true).from_reader(table.as_bytes());
    let found =
        reader.headers().map_err(|error| error.to_string()).and_then(|header| find_columns(header, columns));
    let Some(found) = report.ok(&source.place_of(table), found) else { return Vec::new() };
    let (mut rows, mut record) = (Vec::new(), csv::StringRecord::new());
    loop {
        let start = reader.position().byte() as usize;
        let place = source.place_of(table[start..].trim_start_matches('\n'));
        if report.ok(&place, reader.read_record(&mut record)) != Some(true) {
            return rows;
        }
        let written = table[start..reader.position().byte() as usize].trim();
        let mut filled = record.iter().enumerate().filter(|(_, cell)| !cell.trim().is_empty()).peekable();
        if filled.peek().is_none() {
            continue;
        } else if written.contains('\n') && written.matches('"').count() % 2 == 1 {
            report.error(&place, "a quote is not closed");
        } else if filled.any(|(at, _)| !found.contains(&Some(at))) {
            report.error(
                &place,
                format!("a cell has no column; put a cell with {:?} in quotes", char::from(separator)),
            );
        } else {
            rows.push((place, found.map(|at| Some(record.get(at?).unwrap_or_default().to_owned()))));
        }
    }
}

fn find_columns<const N: usize>(
    header: &csv::StringRecord,
    columns: [&str; N],
) -> Result<[Option<usize>; N], String> {
    let column_of = |name| {
        columns
            .iter()
            .position(|spellings| spellings.split('|').any(|known| normalized(known) == normalized(name)))
    };
    let mut found = [None; N];
    for (at, name) in header.iter().enumerate().filter(|(_, name)| !name.trim().is_empty()) {
        let Some(column) = column_of(name) else {
            let known = columns.map(|spellings| spellings.split('|').next().unwrap_or_default()).join(", ");
            // Such a row may have a password.
            if header.iter().all(|name| column_of(name).is_none()) {
                return Err(format!("the first row is not a header; it may name: {known}"));
            }
            return Err(format!(
                "the column {:?} is unknown; the first row may name: {known}",
                &name[..name.floor_char_boundary(60)]
            ));
        };
        if found[column].replace(at).is_some() {
            return Err(format!("the column {name:?} appears twice"));
        }
    }
    Ok(found)
}

/// A cell without the spaces around it, unless it is empty.
pub(crate) fn filled(cell: &Option<String>) -> Option<&str> {
    cell.as_deref().map(str::trim).filter(|cell| !cell.is_empty())
}
