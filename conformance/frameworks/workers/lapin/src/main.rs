//! An ordinary lapin worker with automatic recovery. Each job has a task and calls the bank, which
//! the test plays (support/framework_rig.py). After SIGTERM the worker finishes its jobs and closes
//! its connection.

// printed[0]

use std::{env, error::Error, future::poll_fn, pin::Pin};

use futures_core::Stream;
use lapin::types::FieldTable;
use lapin::{Channel, Connection, ConnectionProperties, message::Delivery, options::*};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::signal::unix::{SignalKind, signal};
use tokio::{net::TcpStream, runtime::Runtime, task::JoinSet};

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

async fn handle(delivery: &Delivery) -> Outcome {
    let headers = delivery.properties.headers().as_ref();
    let earlier = headers.and_then(|all| all.inner().get("x-delivery-count")?.as_long_long_int());
    let (worker, job) = (env::var("WORKER")?, str::from_utf8(&delivery.data)?);
    let line = format!("{worker} {job} {}\n", earlier.unwrap_or(0) + 1);
    let mut bank = TcpStream::connect(format!("127.0.0.1:{}", env::var("BANK_PORT")?)).await?;
    bank.write_all(line.as_bytes()).await?;
    let mut answer = String::new();
    bank.read_to_string(&mut answer).await?;
    if answer != "ok" {
        return Err(format!("the bank does not answer: {answer}").into());
    }
    Ok(())
}

async fn work(channel: Channel, delivery: Delivery) -> Outcome {
    if let Err(error) = handle(&delivery).await {
        eprintln!("channel {}: {:.200}", channel.id(), error.to_string());
        let options = BasicRejectOptions { requeue: true }; // unless protected
        delivery.reject(options).await?; // printed[2]
    } else {
        delivery.ack(BasicAckOptions::default()).await?;
    }
    Ok(())
}

async fn run() -> Outcome {
    let mut stopping = signal(SignalKind::terminate())?;
    let properties = ConnectionProperties::default().enable_auto_recover();
    let connection = Connection::connect(&env::var("AMQP_URL")?, properties).await?;
    let channel = connection.create_channel().await?;
    let mut arguments = FieldTable::default();
    if env::var_os("PRIORITIES").is_some() {
        arguments.insert("x-max-priority".into(), 9.into());
    }
    channel
        .queue_declare("orders".into(), QueueDeclareOptions::durable(), arguments)
        .await?;
    channel.basic_qos(10, BasicQosOptions::default()).await?; // printed[1]
    let (options, arguments) = Default::default();
    let mut consumer = channel
        .basic_consume("orders".into(), "".into(), options, arguments)
        .await?;
    let (canceller, tag) = (channel.clone(), consumer.tag());
    tokio::spawn(async move {
        stopping.recv().await;
        canceller.basic_cancel(tag, Default::default()).await
    });

    let mut jobs = JoinSet::new();
    while let Some(next) = poll_fn(|context| Pin::new(&mut consumer).poll_next(context)).await {
        match next {
            Ok(delivery) => _ = jobs.spawn(work(channel.clone(), delivery)),
            Err(error) => channel.wait_for_recovery(error).await?,
        }
        while let Some(ended) = jobs.try_join_next() {
            ended?.unwrap_or_else(|error| eprintln!("{error}"));
        }
    }
    jobs.join_all().await;
    Ok(connection.close(200, "OK".into()).await?)
}

fn main() -> Outcome {
    Runtime::new()?.block_on(run())
}
