#pragma once

#include <string_view>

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

// clang-format off
inline constexpr Framework kFrameworks[] = {
    {"amqplib", "node nodejs", R"({"breaker_by": "type"})", "Use these calls in the worker:",
     "await channel.prefetch(10);\n"
     "channel.nack(message);  // after a failure"},
    {"celery", "",
     R"({"breaker_by": "header:task", "job_due_by": "header:eta", "retry_rejected": true})",
     "Celery needs these settings, and even then reports the first failure to a waiting caller:",
     "app.conf.task_acks_late = True\n"
     "app.conf.task_acks_on_failure_or_timeout = False"},
    {"dramatiq", "", R"({"breaker_by": "json:actor_name", "retry_rejected": true})",
     "Dramatiq's dead letters go to NAME.XQ, which drops them after 7 days. Each actor needs:",
     "@dramatiq.actor(max_retries=0)"},
    {"golevelup", "golevelupnestjsrabbitmq nestjsrabbitmq", R"({"breaker_by": "routing-key"})",
     "With its defaults, @golevelup/nestjs-rabbitmq needs no change.", ""},
    {"java", "javaclient amqpclient", R"({"breaker_by": "type"})", "Use these calls in the worker:",
     "channel.basicQos(10);\n"
     "channel.basicNack(tag, false, true);  // after a failure"},
    {"laravel", "", R"({"breaker_by": "json:displayName", "retry_rejected": true})",
     "Laravel records each failed attempt in failed_jobs, and calls failed(). Run the worker as:",
     "php artisan queue:work rabbitmq --tries=1"},
    {"masstransit", "", R"({"breaker_by": "json:messageType.0"})",
     "Add this only for protected queues, because elsewhere a failing message loops for ever:",
     "e.RethrowFaultedMessages();  // on each receive endpoint"},
    {"nestjs", "nest", R"({"breaker_by": "json:pattern"})",
     "Nest's own transport never acknowledges, so it needs this code:",
     "noAck: false, prefetchCount: 10,  // in the transport's options\n"
     "app.useGlobalInterceptors({intercept(context, next) {\n"
     "  const [message, channel] = context.switchToRpc().getContext().getArgs();\n"
     "  const error = () => channel.nack(message, false, !message.properties.replyTo);\n"
     "  return next.handle().pipe(tap({complete: () => channel.ack(message), error}));\n"
     "}});"},
    {"pika", "", R"({"breaker_by": "type"})", "Use these calls in the worker:",
     "channel.basic_qos(prefetch_count=10)\n"
     "channel.basic_nack(method.delivery_tag)  # after a failure"},
    {"spring", "springamqp springboot springrabbit", R"({"breaker_by": "header:__TypeId__"})",
     "With its defaults, Spring AMQP needs no change.", ""},
    {"symfony", "symfonymessenger messenger",
     R"({"breaker_by": "header:type", "retry_rejected": true})",
     "The transport must have no failure_transport, and only Symfony's serializer or an AmqpStamp "
     "sends the header type. Save this as config/packages/tarrymq.yaml:",
     "framework: {messenger: {transports: {async: {retry_strategy: {max_retries: 0}}}}}\n"
     "services: {messenger.middleware.reject_redelivered_message_middleware: "
     "'@messenger.middleware.failed_message_processing_middleware'}"},
};
// clang-format on

}  // namespace tarry::http
