'use strict';
// An ordinary service on Nest's own transport.
require('reflect-metadata');
const {Controller, Module} = require('@nestjs/common');
const {NestFactory} = require('@nestjs/core');
const {Ctx, EventPattern, MessagePattern, Payload, Transport} = require('@nestjs/microservices');
const {tap} = require('rxjs');  // eslint-disable-line no-unused-vars -- The printed lines use it.
const {handle, queueOptions} = require('./shop');

class Orders {
  order({job}, context) {
    return handle(job, context.getMessage());
  }

  quote({job}, context) {
    return handle(job, context.getMessage());
  }
}
class AppModule {}

// These calls are what TypeScript generates for the decorators.
for (const [method, pattern] of Object.entries({order: EventPattern(['charge', 'mail']), quote: MessagePattern('quote')})) {
  Payload()(Orders.prototype, method, 0);
  Ctx()(Orders.prototype, method, 1);
  pattern(Orders.prototype, method, Object.getOwnPropertyDescriptor(Orders.prototype, method));
}
Controller()(Orders);
Module({controllers: [Orders]})(AppModule);

async function main() {
  const app = await NestFactory.createMicroservice(AppModule, {
    transport: Transport.RMQ,
    options: {
      urls: [process.env.AMQP_URL], queue: 'orders', queueOptions,
      // printed[0]
    },
  });
  // printed[1:]
  process.once('SIGTERM', () => app.close());
  await app.listen();
}
main();
