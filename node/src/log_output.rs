//! Writes the log to standard error. Each event is one line, and no text of a client can act in it.

use std::{fmt, io};

use holdfast_node_api::format::{printable, printable_lines};
use holdfast_node_config::LogFormat;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

pub(crate) fn install(format: LogFormat) {
    use tracing_subscriber::EnvFilter;
    let filter = EnvFilter::try_from_env("HOLDFAST_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // A node outlives its terminal, and the report of a failed write would panic.
    let subscriber = subscriber.log_internal_errors(false);
    match format {
        LogFormat::Human => subscriber
            .fmt_fields(PrintableFields)
            .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
            .init(),
        LogFormat::Json => subscriber.json().with_writer(|| PrintableJson).init(),
    }
}

/// Escapes the message and the fields, and leaves the colours around them.
struct PrintableFields;

impl<'a> FormatFields<'a> for PrintableFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

/// Escapes what JSON allows unescaped. Each write is one whole event.
struct PrintableJson;

impl io::Write for PrintableJson {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        io::stderr()
            .write_all(printable_lines(&String::from_utf8_lossy(event)).as_bytes())
            .map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
