// Publishes five email jobs to TarryMQ, cancels one, and works on the others.
//
// Set up the queue once:  tarrymqctl protect '^emails$' --job-due-by header:eta --job-id-by message-id
package example;

import com.rabbitmq.client.AMQP;
import com.rabbitmq.client.Channel;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.springframework.amqp.AmqpException;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageBuilder;
import org.springframework.amqp.core.MessageDeliveryMode;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.connection.CorrelationData;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.listener.RabbitListenerEndpointRegistry;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.stereotype.Component;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.json.JsonMapper;

@SpringBootApplication
public class Emails {
    static final String QUEUE = "emails";

    @Bean
    Queue queue() {
        return QueueBuilder.durable(QUEUE).build();
    }

    @Bean
    ApplicationRunner demo(Publisher publisher, Worker worker, RabbitListenerEndpointRegistry listeners) {
        return arguments -> {
            publisher.publish("welcome-ada", new Email("ada@example.com"), Duration.ZERO);
            publisher.publish("welcome-bob", new Email("bob@example.com"), Duration.ZERO);
            publisher.publish("welcome-eve", new Email("eve"), Duration.ZERO);
            publisher.publish("reminder-ada", new Email("ada@example.com"), Duration.ofSeconds(3));
            publisher.publish("reminder-bob", new Email("bob@example.com"), Duration.ofSeconds(2));
            publisher.cancel("reminder-bob");

            listeners.getListenerContainer("worker").start();
            worker.jobs.await();
        };
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Emails.class, arguments).close();
    }
}

record Email(String to) {}

@Component
class Publisher {
    private final RabbitTemplate template;
    private final JsonMapper json;

    Publisher(RabbitTemplate template, JsonMapper json) {
        this.template = template;
        this.json = json;
    }

    void publish(String id, Email email, Duration delay) {
        var message = MessageBuilder.withBody(json.writeValueAsBytes(email))
            .setMessageId(id).setContentType("application/json").setDeliveryMode(MessageDeliveryMode.PERSISTENT);
        if (!delay.isZero()) {
            // The header eta is the time at which the job is due, in milliseconds since 1970.
            message.setHeader("eta", Instant.now().plus(delay).toEpochMilli());
        }
        if (!send("", message.build())) {
            throw new AmqpException("no queue took " + id);
        }
        System.out.println(id + (delay.isZero() ? ": published" : ": planned"));
    }

    void cancel(String id) {
        // The broker returns the request if the queue has no such job, or if a worker already has it.
        boolean found = send("amq.retry", MessageBuilder.withBody(new byte[0]).setHeader("x-retry-cancel", id).build());
        System.out.println(id + (found ? ": cancelled" : ": too late to cancel"));
    }

    /** Waits until the broker has stored the message. Throws if it refuses it, and returns false if no queue took it. */
    private boolean send(String exchange, Message message) {
        var correlation = new CorrelationData();
        template.send(exchange, Emails.QUEUE, message, correlation);
        var confirm = correlation.getFuture().orTimeout(30, TimeUnit.SECONDS).join();
        if (!confirm.ack()) {
            throw new AmqpException("the broker refused the message (nack): " + confirm.reason());
        }
        return correlation.getReturned() == null;
    }
}

/** The job can never succeed, so a retry would not help. */
class BadInputException extends Exception {
    private static final long serialVersionUID = 1;

    BadInputException(String message) {
        super(message);
    }
}

@Component
class Worker {
    // The example ends after four jobs. A real worker would not count, and would leave out autoStartup below.
    final CountDownLatch jobs = new CountDownLatch(4);
    private final JsonMapper json;

    Worker(JsonMapper json) {
        this.json = json;
    }

    // Spring acknowledges the job when this returns. The broker ignores that if fail() has reported an error.
    @RabbitListener(id = "worker", queues = Emails.QUEUE, autoStartup = "false")
    void handle(Message message, Channel channel) throws IOException {
        var properties = message.getMessageProperties();
        String id = properties.getMessageId();
        String receipt = properties.getHeader("x-tarry-receipt");
        long attempt = properties.getHeader("x-delivery-count") instanceof Number earlier ? earlier.longValue() + 1 : 1;
        Object lastError = properties.getHeader("x-last-error");
        if (lastError != null) {
            System.out.println(id + ": attempt " + attempt + ", last error: " + lastError);
        }
        try {
            sendEmail(message.getBody(), attempt);
            System.out.println(id + ": sent");
        } catch (BadInputException error) { // The job goes to the dead-letter queue at once.
            fail(channel, receipt, error.getMessage(), true);
            System.out.println(id + ": gave up: " + error.getMessage());
        } catch (Exception error) { // The broker delivers the job again after a delay.
            fail(channel, receipt, error.toString(), false);
            System.out.println(id + ": failed: " + error);
            return;
        }
        jobs.countDown();
    }

    /** Put your own work here. A job can be delivered twice, so the work should be safe to repeat. */
    private void sendEmail(byte[] body, long attempt) throws BadInputException, IOException {
        Email email;
        try {
            email = json.readValue(body, Email.class);
        } catch (JacksonException error) {
            throw new BadInputException("cannot read the job: " + error.getOriginalMessage());
        }
        String to = email == null ? null : email.to();
        if (to == null || !to.contains("@")) {
            throw new BadInputException("not an email address: " + json.writeValueAsString(to));
        }
        if (to.equals("bob@example.com") && attempt == 1) { // This simulates a temporary failure.
            throw new IOException("the mail server is busy");
        }
    }

    /** Rejects a delivery with an error text. Only a protected queue gives its deliveries a receipt. */
    private static void fail(Channel channel, String receipt, String error, boolean permanent) throws IOException {
        if (receipt == null) {
            throw new IOException(error); // Spring requeues the job.
        }
        // Headers must fit into one frame, so the text is cut.
        String text = error.substring(0, Math.min(error.length(), 1000));
        var properties = new AMQP.BasicProperties.Builder()
            .headers(Map.of("x-retry-error", text, "x-retry-permanent", permanent)).build();
        channel.basicPublish("amq.retry", receipt, properties, new byte[0]);
    }
}
