'use strict';
// An ordinary service on @golevelup/nestjs-rabbitmq, with the default error behaviour for subscribers.
require('reflect-metadata');
const {RabbitMQModule, RabbitRPC, RabbitSubscribe} = require('@golevelup/nestjs-rabbitmq');
const {Injectable, Module} = require('@nestjs/common');
const {NestFactory} = require('@nestjs/core');
const {RECONNECT_S, handle, queueOptions} = require('./shop');
const {fail} = require('./tarrymq-amqplib.mjs');  // eslint-disable-line no-unused-vars -- for the printed lines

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
const options = {uri: process.env.AMQP_URL, connectionManagerOptions: {reconnectTimeInSeconds: RECONNECT_S}};
const rabbitModule = RabbitMQModule.forRoot(options);  // printed[0:]
Module({imports: [rabbitModule], providers: [Orders]})(AppModule);

NestFactory.createApplicationContext(AppModule).then((app) => app.enableShutdownHooks());
