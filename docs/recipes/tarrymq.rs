//! tarrymq.rs tells TarryMQ why a job of lapin has failed.

use std::{fmt::Display, time::Duration};

use lapin::options::{BasicPublishOptions, BasicRejectOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, message::Delivery};

/// By default, a job is retried on the queue's schedule.
#[derive(Clone, Copy, Debug, Default)]
pub struct FailOptions {
    /// The job becomes a dead letter at once.
    pub permanent: bool,
    /// The next attempt comes after this time.
    pub delay: Option<Duration>,
}

/// Takes the place of `nack` and `reject`, and records the error.
pub async fn fail(
    channel: &Channel,
    delivery: &Delivery,
    error: impl Display,
    options: FailOptions,
) -> lapin::Result<()> {
    let received = delivery.properties.headers().as_ref();
    let Some(AMQPValue::LongString(receipt)) =
        received.and_then(|headers| headers.inner().get("x-tarry-receipt"))
    else {
        // The queue is not protected.
        let requeue = !options.permanent;
        delivery.reject(BasicRejectOptions { requeue }).await?;
        return Ok(());
    };

    let mut text = format!("{error:#}");
    if text.len() > 30_000 {
        // Headers must fit into one frame.
        let middle = text.floor_char_boundary(15_000)..text.ceil_char_boundary(text.len() - 15_000);
        text.replace_range(middle, "\n...\n");
    }
    let mut headers = FieldTable::default();
    headers.insert("x-retry-error".into(), AMQPValue::LongString(text.into()));
    if options.permanent {
        headers.insert("x-retry-permanent".into(), true.into());
    } else if let Some(delay) = options.delay {
        let milliseconds = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
        headers.insert("x-retry-delay".into(), milliseconds.into());
    }
    let report = channel.basic_publish(
        "amq.retry".into(),
        receipt.to_string().into(),
        BasicPublishOptions::default(),
        b"",
        BasicProperties::default().with_headers(headers),
    );
    // With confirms, a nack only means that the broker had already taken the job back.
    report.await?.await?;
    Ok(())
}
