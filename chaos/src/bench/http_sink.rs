//! An HTTP server that reads each request and answers 204. It has one thread, to leave the processors to the broker.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

/// The running server. It ends when this is dropped.
pub(super) struct HttpSink {
    pub(super) address: SocketAddr,
    _stop: oneshot::Sender<()>,
}

impl HttpSink {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let (address, (stop, stopped)) = (listener.local_addr()?, oneshot::channel());
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream));
            }
        });
        std::thread::spawn(move || runtime.block_on(stopped));
        Ok(Self { address, _stop: stop })
    }
}

async fn serve(stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (mut stream, mut line, mut body) = (BufReader::new(stream), String::new(), Vec::new());
    while stream.read_line(&mut line).await? > 0 {
        match line.split_once(':') {
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                body.resize(value.trim().parse().map_err(io::Error::other)?, 0);
            }
            None if line == "\r\n" => {
                stream.read_exact(&mut body).await?;
                stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
                body.clear();
            }
            _ => {}
        }
        line.clear();
    }
    Ok(())
}
