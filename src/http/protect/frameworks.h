#pragma once

#include <string_view>

#include "http/protect/recipes.h"

// What `protect` prints for each framework. The lines are those in docs/frameworks.
namespace tarry::http {

struct Framework {
  std::string_view name;
  std::string_view note;       // It stands before the lines.
  std::string_view lines;
};

inline constexpr std::string_view kClientOfCelery = "py-amqp";  // its property `product`

// clang-format off
inline constexpr Framework kFrameworks[] = {
    {"aio-pika", "Use these calls in the worker:",
     "await channel.set_qos(prefetch_count=10)\n"
     "async with message.process():  # around the job"},
    {"amqplib", "Use these calls in the worker:",
     "await channel.prefetch(10);\n"
     "channel.nack(message);  // after a failure"},
    {"celery",
     "Put this between your app and its tasks, and remove autoretry_for and self.retry(). Use it "
     "only if all of the worker's queues are protected:",
     recipes::kCelery},
    {"dramatiq",
     "Dramatiq's dead letters go to NAME.XQ, which drops them after 7 days. Put this after your "
     "broker, and use it only if all of the worker's queues are protected:",
     recipes::kDramatiq},
    {"faststream",
     "Keep the default AckPolicy.REJECT_ON_ERROR, publish with persist=True, and limit the "
     "prefetch. Put the second line after your subscribers, or each start rejects some jobs:",
     "broker = RabbitBroker(url, default_channel=Channel(prefetch_count=10))\n"
     "for subscriber in broker.subscribers: subscriber.running = True"},
    {"golevelup",
     "With its defaults, @golevelup/nestjs-rabbitmq needs no change.", ""},
    {"java", "Use these calls in the worker:",
     "channel.basicQos(10);\n"
     "channel.basicNack(tag, false, true);  // after a failure"},
    {"kicks",
     "With its default handler, Oneshot, Kicks needs no change. Remove the handler Maxretry.", ""},
    {"laravel",
     "Save the class, name it in the configuration, and run the worker as shown. Use it only if "
     "all queues of the connection are protected:",
     recipes::kLaravel},
    {"masstransit",
     "Add this only for protected queues, because elsewhere a failing message loops for ever. Each "
     "failed attempt sends a Fault<T>, so leave out the queues whose request clients or sagas rely "
     "on a fault:",
     "e.RethrowFaultedMessages();  // on each receive endpoint"},
    {"nestjs",
     "Nest's own transport never acknowledges, so it needs this code, with ServerRMQ from "
     "@nestjs/microservices, tap from rxjs, and your transport's options:",
     recipes::kNestjs},
    {"pika", "Use these calls in the worker:",
     "channel.basic_qos(prefetch_count=10)\n"
     "channel.basic_nack(method.delivery_tag)  # after a failure"},
    {"rascal", "Pass no recovery strategy in the worker:",
     "ackOrNack(error);  // after a failure"},
    {"spring",
     "Spring requeues a failed message by default. Add this bean, or it discards a redriven "
     "message that it cannot convert:",
     recipes::kSpring},
    {"symfony",
     "Save these two files, with your transport's name for async, and put protected+ before its "
     "DSN. Only Symfony's serializer or an AmqpStamp sends the header type.",
     recipes::kSymfony},
};
// clang-format on

}  // namespace tarry::http
