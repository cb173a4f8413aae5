'use strict';
// An ordinary service on Nest's own transport.
require('reflect-metadata');
const {Controller, Module} = require('@nestjs/common');
const {NestFactory} = require('@nestjs/core');
const {Ctx, EventPattern, MessagePattern, Payload, ServerRMQ} = require('@nestjs/microservices');
const {RECONNECT_S, handle, note, queueOptions} = require('./shop');
// eslint-disable-next-line no-unused-vars -- for the printed lines
const {ProtectedServer, errorRecorder} = require('./tarrymq-nestjs.mjs');

const exchange = process.env.WILDCARD_EXCHANGE;

class Orders {
  order({job}, context) {
    return handle(job, context.getMessage());
  }

  track({job}) {
    return note(`tracked:${job}`);
  }

  quote({job}, context) {
    return handle(job, context.getMessage());
  }
}
class AppModule {}

// These calls are what TypeScript generates for the decorators.
const patterns = {
  order: EventPattern([exchange ? 'charge.#' : 'charge', 'mail', 'parcel']),
  track: EventPattern('parcel'),
  quote: MessagePattern('quote'),
};
for (const [method, pattern] of Object.entries(patterns)) {
  Payload()(Orders.prototype, method, 0);
  Ctx()(Orders.prototype, method, 1);
  pattern(Orders.prototype, method, Object.getOwnPropertyDescriptor(Orders.prototype, method));
}
Controller()(Orders);
Module({controllers: [Orders]})(AppModule);

async function main() {
  const options = {
    urls: [process.env.AMQP_URL],
    socketOptions: {reconnectTimeInSeconds: RECONNECT_S},
    queue: 'orders',
    queueOptions,
    ...exchange && {exchange, wildcards: true},
  };
  const app = await NestFactory.createMicroservice(AppModule, {strategy: new ServerRMQ(options)});  // printed[0:]
  if (process.env.SWALLOW_ERRORS) app.useGlobalFilters({catch: async (error) => console.error(error)});
  await app.listen();
}
main();
