'use strict';
// An ordinary service on @golevelup/nestjs-rabbitmq, with the default error behaviour for subscribers.
require('reflect-metadata');
const {RabbitMQModule, RabbitRPC, RabbitSubscribe, defaultNackErrorHandler} = require('@golevelup/nestjs-rabbitmq');
const {Injectable, Module} = require('@nestjs/common');
const {NestFactory} = require('@nestjs/core');
const {handle, queueOptions} = require('./shop');

class Orders {
  order({job}, message) {
    return handle(job, message);
  }

  quote({data}, message) {
    return handle(data.job, message);
  }
}
class AppModule {}

// These calls are what TypeScript generates for the decorators.
RabbitSubscribe({
  exchange: 'amq.topic',
  routingKey: ['charge', 'mail'],
  queue: 'orders',
  queueOptions,
})(Orders.prototype, 'order', Object.getOwnPropertyDescriptor(Orders.prototype, 'order'));
RabbitRPC({queue: 'quotes', routingKey: 'quotes'})(
  Orders.prototype, 'quote', Object.getOwnPropertyDescriptor(Orders.prototype, 'quote'));
Injectable()(Orders);
const rabbit = RabbitMQModule.forRoot({
  uri: process.env.AMQP_URL,
  defaultRpcErrorHandler: defaultNackErrorHandler,
});
Module({imports: [rabbit], providers: [Orders]})(AppModule);

NestFactory.createApplicationContext(AppModule).then((app) => app.enableShutdownHooks());
