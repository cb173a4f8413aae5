'use strict';
// An ordinary service on Nest's own transport. framework_pages.py inserts the example of docs/frameworks/nestjs.md at the mark.
/* eslint no-unused-vars: ['error', {varsIgnorePattern: '^(NestFactory|Transport|tap)$'}] -- The example uses these. */
require('reflect-metadata');
const {Controller, Module} = require('@nestjs/common');
const {NestFactory} = require('@nestjs/core');
const {Ctx, EventPattern, MessagePattern, Payload, Transport} = require('@nestjs/microservices');
const {tap} = require('rxjs');
const {handle} = require('./shop');

class Orders {
  async order(name, context) {
    const message = context.getMessage();
    const attempt = (message.properties.headers?.['x-delivery-count'] ?? 0) + 1;
    await handle(name, attempt);
  }

  quote(name) {
    return handle(name, 1);
  }
}
class AppModule {}

// These calls are what TypeScript generates for the decorators.
Payload()(Orders.prototype, 'order', 0);
Ctx()(Orders.prototype, 'order', 1);
EventPattern('order')(Orders.prototype, 'order', Object.getOwnPropertyDescriptor(Orders.prototype, 'order'));
MessagePattern('quote')(Orders.prototype, 'quote', Object.getOwnPropertyDescriptor(Orders.prototype, 'quote'));
Controller()(Orders);
Module({controllers: [Orders]})(AppModule);

async function main() {
  // EXAMPLES
}
main();
