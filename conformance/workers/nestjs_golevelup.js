'use strict';
// An ordinary service on @golevelup/nestjs-rabbitmq, with the default error behaviour.
require('reflect-metadata');
const {RabbitMQModule, RabbitSubscribe} = require('@golevelup/nestjs-rabbitmq');
const {Injectable, Module} = require('@nestjs/common');
const {NestFactory} = require('@nestjs/core');
const {handle} = require('./shop');

class Orders {
  async order({data}, message) {
    const attempt = (message.properties.headers?.['x-delivery-count'] ?? 0) + 1;
    await handle(data, attempt);
  }
}
class AppModule {}

// These calls are what TypeScript generates for the decorators.
RabbitSubscribe({
  queue: 'orders',
  queueOptions: {durable: true},
})(Orders.prototype, 'order', Object.getOwnPropertyDescriptor(Orders.prototype, 'order'));
Injectable()(Orders);
Module({imports: [RabbitMQModule.forRoot({uri: process.env.AMQP_URL})], providers: [Orders]})(AppModule);

NestFactory.createApplicationContext(AppModule);
