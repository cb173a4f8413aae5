// tarrymq-nestjs.mjs makes Nest's RabbitMQ transport acknowledge each job, or tell TarryMQ why the job has failed.
import * as nodeUtil from 'node:util';
import * as nestMicroservices from '@nestjs/microservices';
import * as rx from 'rxjs';

/** @type {WeakMap<object, unknown>} What the handlers of a delivery have thrown, by its context. */
const thrownErrors = new WeakMap();

/**
 * Sees each error before the exception filters, which replace its text and may swallow it.
 * @type {import('@nestjs/common').NestInterceptor}
 */
export const errorRecorder = {
  intercept(host, next) {
    if (host.getType() !== 'rpc') return next.handle();
    const context = host.switchToRpc().getContext();
    return next.handle().pipe(rx.tap({error: (error) => thrownErrors.set(context, error)}));
  },
};

export class ProtectedServer extends nestMicroservices.ServerRMQ {
  #wrappers = new WeakSet();

  /** @param {nestMicroservices.RmqOptions['options']} options */
  constructor(options) {
    super({prefetchCount: 10, gracefulShutdown: true, ...options, noAck: false});
  }

  /**
   * Nest compares handlers by identity, so each is replaced once, when all have been registered.
   * @param {(error?: unknown) => void} callback
   */
  listen(callback) {
    const handlers = this.getHandlers();
    for (const [pattern, handler] of handlers) {
      if (!this.#wrappers.has(handler)) handlers.set(pattern, this.#wrap(handler));
    }
    return super.listen(callback);
  }

  /** @param {nestMicroservices.MessageHandler} handler */
  #wrap(handler) {
    /** @type {nestMicroservices.MessageHandler} */
    const wrapper = async (data, context) => {
      const complete = () => settleDelivery(context);
      const fail = (/** @type {unknown} */ error) => {
        if (!thrownErrors.has(context)) thrownErrors.set(context, error);
        settleDelivery(context);
      };
      try {
        return this.transformToObservable(await handler(data, context)).pipe(rx.tap({complete, error: fail}));
      } catch (error) {
        fail(error);
        throw error;
      }
    };
    this.#wrappers.add(wrapper);
    return Object.assign(wrapper, handler);
  }
}

/** @param {nestMicroservices.RmqContext} context */
function settleDelivery(context) {
  const [message, channel] = context.getArgs();
  const receipt = message.properties.headers?.['x-tarry-receipt'];
  const permanent = Boolean(message.properties.replyTo);  // The caller of a request has already got the error.
  try {
    if (!thrownErrors.has(context)) {
      channel.ack(message);
    } else if (receipt) {
      const headers = {'x-retry-error': errorText(thrownErrors.get(context)), 'x-retry-permanent': permanent};
      channel.publish('amq.retry', receipt, Buffer.alloc(0), {headers});
    } else {
      channel.nack(message, false, !permanent);
    }
  } catch (error) {
    // A closed channel has no job left to settle, because the broker has taken them back.
    if (!(error instanceof Error && error.name === 'IllegalOperationError')) throw error;
  }
}

/**
 * Returns the stacks of an error and its causes, in at most 30 KB. Other properties stay out, as they can hold secrets.
 * @param {any} error
 */
function errorText(error) {
  const stacks = [];
  do {
    stacks.push(error?.stack ?? nodeUtil.format(error?.message ?? error));
    error = error?.cause ?? error?.errors?.[0];
  } while (error instanceof Error && stacks.length < 10);
  const text = stacks.join('\nCaused by: ');
  return (text.length > 10_000 ? `${text.slice(0, 5000)}\n...\n${text.slice(-5000)}` : text).toWellFormed();
}
