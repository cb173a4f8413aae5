// Further settings and listeners of Shop.java. A test chooses among them with SPRING_PROFILES_ACTIVE.
package shop;

import com.rabbitmq.client.Channel;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.amqp.core.*;
import org.springframework.amqp.listener.ConditionalRejectingErrorHandler;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.config.*;
import org.springframework.amqp.rabbit.connection.ConnectionFactory;
import org.springframework.amqp.rabbit.listener.*;
import org.springframework.amqp.rabbit.transaction.RabbitTransactionManager;
import org.springframework.amqp.support.converter.MessageConverter;
import org.springframework.context.annotation.*;
import org.springframework.util.ErrorHandler;
import tools.jackson.databind.json.JsonMapper;

public class Profiles {
    static final MethodInterceptor ADVICE = call -> {
        System.out.println("own advice");
        return call.proceed();
    };

    // It takes one more error for fatal. As a method reference, it does not show which handler it uses.
    static final ErrorHandler HANDLER = new ConditionalRejectingErrorHandler(
        new ConditionalRejectingErrorHandler.DefaultExceptionStrategy() {
            @Override
            protected boolean isUserCauseFatal(Throwable cause) {
                return String.valueOf(cause).contains("for good");
            }
        })::handleError;

    static AbstractRabbitListenerContainerFactory<?> factory(ConnectionFactory connections) {
        var factory = System.getenv("SPRING_RABBITMQ_LISTENER_TYPE").equals("direct")
            ? new DirectRabbitListenerContainerFactory() : new SimpleRabbitListenerContainerFactory();
        factory.setConnectionFactory(connections);
        return factory;
    }

    @Profile("customizer")
    @Configuration(proxyBeanMethods = false)
    static class OwnCustomizer {
        static void customize(AbstractMessageListenerContainer container) {
            container.setAdviceChain(ADVICE);
            container.setErrorHandler(HANDLER);
        }

        @Bean
        ContainerCustomizer<SimpleMessageListenerContainer> simple() {
            return OwnCustomizer::customize;
        }

        @Bean
        ContainerCustomizer<DirectMessageListenerContainer> direct() {
            return OwnCustomizer::customize;
        }
    }

    @Profile("factory")
    @Configuration(proxyBeanMethods = false)
    static class OwnFactory {
        @Bean
        AbstractRabbitListenerContainerFactory<?> rabbitListenerContainerFactory(
                ConnectionFactory connections, MessageConverter converter) {
            var factory = factory(connections);
            factory.setMessageConverter(converter);
            factory.setAdviceChain(ADVICE);
            factory.setErrorHandler(HANDLER);
            return factory;
        }
    }

    @Profile("listeners")
    @Configuration(proxyBeanMethods = false)
    static class Listeners {
        static void work(Message message) {
            try {
                Bank.work(JsonMapper.shared().readTree(message.getBody()).get("job").asString(),
                    message.getMessageProperties().getHeader("x-delivery-count"));
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }

        @Bean
        static Declarables queues() {
            return new Declarables(Stream.of("manual", "async", "batch", "transacted", "managed", "bean", "none")
                .map(Queue::new).toList());
        }

        // It rejects a failed job itself, some time after it has thrown.
        @RabbitListener(queues = "manual", ackMode = "MANUAL")
        void manual(Message message, Channel channel) throws IOException {
            long tag = message.getMessageProperties().getDeliveryTag();
            try {
                work(message);
            } catch (UncheckedIOException error) {
                Thread.startVirtualThread(new FutureTask<>(() -> {
                    Thread.sleep(200);
                    channel.basicReject(tag, true);
                    return null;
                }));
                throw error;
            }
            channel.basicAck(tag, false);
        }

        @RabbitListener(queues = "async")
        CompletableFuture<Void> async(Message message) {
            return CompletableFuture.runAsync(() -> work(message));
        }

        @Bean
        static SimpleRabbitListenerContainerFactory batches(ConnectionFactory connections) {
            var factory = new SimpleRabbitListenerContainerFactory();
            factory.setConnectionFactory(connections);
            factory.setConsumerBatchEnabled(true);
            factory.setBatchSize(3);
            factory.setReceiveTimeout(100L);
            return factory;
        }

        @RabbitListener(queues = "batch", containerFactory = "batches", batch = "true")
        void batch(List<Message> messages) {
            messages.forEach(Listeners::work);
        }

        @Bean
        static AbstractRabbitListenerContainerFactory<?> transactions(ConnectionFactory connections) {
            var factory = factory(connections);
            factory.setChannelTransacted(true);
            return factory;
        }

        @Bean
        static AbstractRabbitListenerContainerFactory<?> managedTransactions(ConnectionFactory connections) {
            var factory = factory(connections);
            factory.setTransactionManager(new RabbitTransactionManager(connections));
            return factory;
        }

        @RabbitListener(queues = "transacted", containerFactory = "transactions")
        @RabbitListener(queues = "managed", containerFactory = "managedTransactions")
        @RabbitListener(queues = "none", ackMode = "NONE")
        void plain(Message message) {
            work(message);
        }

        @Bean
        static SimpleMessageListenerContainer container(ConnectionFactory connections) {
            var container = new SimpleMessageListenerContainer(connections);
            container.setQueueNames("bean");
            container.setMessageListener(Listeners::work);
            return container;
        }
    }
}
