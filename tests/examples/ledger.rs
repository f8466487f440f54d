//! A service for mirrored-disk tests: `ledger FILE ADDRESS` listens on port 8080. It appends each received
//! line to the file and syncs it before echoing it, so an echoed line must never be lost.

use std::{
    env,
    fs::OpenOptions,
    io::{self, BufRead as _, BufReader, Write as _},
    net::TcpListener,
};

fn main() -> io::Result<()> {
    let mut args = env::args().skip(1);
    let (Some(file), Some(address)) = (args.next(), args.next()) else {
        return Err(io::Error::other("ledger FILE ADDRESS"));
    };
    let mut ledger = OpenOptions::new().create(true).append(true).open(file)?;
    let listener = TcpListener::bind((address.as_str(), 8080))?;
    // Serve sequentially: a test has one client.
    for stream in listener.incoming() {
        let mut stream = stream?;
        // A client that is cut off after the handshake must not block the others for good.
        stream.set_read_timeout(Some(std::time::Duration::from_secs(1)))?;
        let mut line = String::new();
        if BufReader::new(stream.try_clone()?).read_line(&mut line).is_err() || !line.ends_with('\n') {
            continue; // a client that gave up
        }
        ledger.write_all(line.as_bytes())?;
        ledger.sync_all()?;
        // A client that has disconnected does not count the line as acknowledged.
        let _gone = stream.write_all(line.as_bytes());
    }
    Ok(())
}
