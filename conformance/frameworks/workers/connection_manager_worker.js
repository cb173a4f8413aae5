'use strict';
// An ordinary worker on amqp-connection-manager. After SIGTERM it closes its connection, and abandons its jobs.
const {connect} = require('amqp-connection-manager');
const shop = require('./shop');
const {ack, fail} = require('./tarrymq-amqplib.mjs');  // eslint-disable-line no-unused-vars -- for the printed lines

const queue = 'orders';
const handle = (message) => shop.handle(message.content.toString(), message);

async function main() {
  const connection = connect([process.env.AMQP_URL], {reconnectTimeInSeconds: shop.RECONNECT_S});
  process.once('SIGTERM', () => connection.close().then(() => process.exit()));
  const channelWrapper = connection.createChannel({
    json: true,
    setup: (channel) => channel.assertQueue(queue, shop.queueOptions),
  });
  channelWrapper.on('error', console.error);
  await channelWrapper.consume(queue, (message) => handle(message).then(  // printed[0:]
    () => channelWrapper.ack(message), () => channelWrapper.nack(message)), {prefetch: 10});  // unless protected
}
main();
