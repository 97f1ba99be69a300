//! An HTTP server that is the target of an integration. It has one thread, to leave the processors to the broker.

use std::borrow::Cow;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

/// Makes the whole response to the body of a request.
type Respond = dyn Fn(&[u8]) -> Cow<'static, [u8]> + Send + Sync;

/// The running server. It ends when this is dropped.
pub(crate) struct HttpSink {
    pub(crate) address: SocketAddr,
    _stop: oneshot::Sender<()>,
}

impl HttpSink {
    /// Starts a server that responds with 204.
    pub(crate) fn start() -> io::Result<Self> {
        Self::responding(|_| Cow::Borrowed(b"HTTP/1.1 204 No Content\r\n\r\n"))
    }

    pub(crate) fn responding(
        respond: impl Fn(&[u8]) -> Cow<'static, [u8]> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let respond: Arc<Respond> = Arc::new(respond);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let (address, (stop, stopped)) = (listener.local_addr()?, oneshot::channel());
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&respond)));
            }
        });
        std::thread::spawn(move || runtime.block_on(stopped));
        Ok(Self { address, _stop: stop })
    }
}

async fn serve(stream: TcpStream, respond: Arc<Respond>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (mut stream, mut line, mut body) = (BufReader::new(stream), String::new(), Vec::new());
    while stream.read_line(&mut line).await? > 0 {
        match line.split_once(':') {
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                body.resize(value.trim().parse().map_err(io::Error::other)?, 0);
            }
            None if line == "\r\n" => {
                stream.read_exact(&mut body).await?;
                stream.write_all(&respond(&body)).await?;
                body.clear();
            }
            _ => {}
        }
        line.clear();
    }
    Ok(())
}
