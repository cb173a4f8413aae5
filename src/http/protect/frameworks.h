#pragma once

#include <string_view>

#include "http/protect/recipes.h"

// What `protect` chooses and prints for each framework. The lines are those in docs/frameworks.
namespace tarry::http {

struct Framework {
  std::string_view name;
  std::string_view spellings;  // other names, with only their letters
  std::string_view values;     // flow settings, as JSON
  std::string_view note;       // It stands before the lines.
  std::string_view lines;
};

inline constexpr std::string_view kClientOfCelery = "py-amqp";  // its property `product`

inline constexpr std::string_view kRejectsWithoutRequeue =
    R"({"breaker_by": "routing-key,type", "retry_rejected": true})";

// clang-format off
inline constexpr Framework kFrameworks[] = {
    {"aio-pika", "aiopika", kRejectsWithoutRequeue, "Use these calls in the worker:",
     "await channel.set_qos(prefetch_count=10)\n"
     "async with message.process():  # around the job"},
    {"amqplib", "node nodejs", R"({"breaker_by": "type"})", "Use these calls in the worker:",
     "await channel.prefetch(10);\n"
     "channel.nack(message);  // after a failure"},
    {"celery", "",
     R"({"breaker_by": "header:task", "job_due_by": "header:eta", "retry_rejected": true})",
     "Put this between your app and its tasks, and remove autoretry_for and self.retry(). Use it "
     "only if all of the worker's queues are protected:",
     recipes::kCelery},
    {"dramatiq", "", R"({"breaker_by": "json:actor_name", "retry_rejected": true})",
     "Dramatiq's dead letters go to NAME.XQ, which drops them after 7 days. Put this after your "
     "broker, and use it only if all of the worker's queues are protected:",
     recipes::kDramatiq},
    {"faststream", "", kRejectsWithoutRequeue,
     "Keep the default AckPolicy.REJECT_ON_ERROR, publish with persist=True, and limit the "
     "prefetch:",
     "broker = RabbitBroker(url, default_channel=Channel(prefetch_count=10))"},
    {"golevelup", "golevelupnestjsrabbitmq nestjsrabbitmq", R"({"breaker_by": "routing-key"})",
     "With its defaults, @golevelup/nestjs-rabbitmq needs no change.", ""},
    {"java", "javaclient amqpclient", R"({"breaker_by": "type"})", "Use these calls in the worker:",
     "channel.basicQos(10);\n"
     "channel.basicNack(tag, false, true);  // after a failure"},
    {"kicks", "sneakers", kRejectsWithoutRequeue,
     "With its default handler, Oneshot, Kicks needs no change. Remove the handler Maxretry.", ""},
    {"laravel", "", R"({"breaker_by": "json:displayName"})",
     "Save the class, name it in the configuration, and run the worker as shown. Use it only if "
     "all queues of the connection are protected:",
     recipes::kLaravel},
    {"masstransit", "", R"({"breaker_by": "json:messageType.0"})",
     "Add this only for protected queues, because elsewhere a failing message loops for ever. Each "
     "failed attempt sends a Fault<T>, so leave out the queues whose request clients or sagas rely "
     "on a fault:",
     "e.RethrowFaultedMessages();  // on each receive endpoint"},
    {"nestjs", "nest", R"({"breaker_by": "json:pattern"})",
     "Nest's own transport never acknowledges, so it needs this code, with ServerRMQ from "
     "@nestjs/microservices, tap from rxjs, and your transport's options:",
     recipes::kNestjs},
    {"pika", "", R"({"breaker_by": "type"})", "Use these calls in the worker:",
     "channel.basic_qos(prefetch_count=10)\n"
     "channel.basic_nack(method.delivery_tag)  # after a failure"},
    {"rascal", "", kRejectsWithoutRequeue, "Pass no recovery strategy in the worker:",
     "ackOrNack(error);  // after a failure"},
    {"spring", "springamqp springboot springrabbit", R"({"breaker_by": "header:__TypeId__"})",
     "Spring requeues a failed message by default. Add this bean, or it discards a redriven "
     "message that it cannot convert:",
     recipes::kSpring},
    {"symfony", "symfonymessenger messenger",
     R"({"breaker_by": "header:type", "retry_rejected": true})",
     "Save these two files, with your transport's name for async, and put protected+ before its "
     "DSN. Only Symfony's serializer or an AmqpStamp sends the header type.",
     recipes::kSymfony},
};
// clang-format on

}  // namespace tarry::http
