framework: {messenger: {transports: {async: {retry_strategy: {max_retries: '%env(int:RETRIES)%', delay: 50, multiplier: 1}}}}}  # printed[0:]
