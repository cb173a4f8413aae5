// Fails with each argument as a context.
fn main() -> anyhow::Result<()> {
    let error = anyhow::Error::from(std::fs::read("rates.csv").unwrap_err());
    Err(std::env::args().skip(1).fold(error, |error, step| error.context(step)))
}
