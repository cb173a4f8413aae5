framework: {messenger: {transports: {async: {retry_strategy: {max_retries: 0}}}}}
services: {messenger.middleware.reject_redelivered_message_middleware: '@messenger.middleware.failed_message_processing_middleware'}
