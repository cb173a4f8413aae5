// An ordinary worker on RabbitMQ's Java client. After SIGTERM it finishes its job and closes its connection.
import com.rabbitmq.client.*;
import java.io.*;
import java.net.Socket;
import java.util.Map;

public class Worker {
    static volatile boolean stopping;

    // Calls the bank, which the test plays (support/framework_rig.py).
    static void handle(String job, long attempt) throws IOException {
        try (var bank = new Socket("127.0.0.1", Integer.parseInt(System.getenv("BANK_PORT")))) {
            bank.getOutputStream().write((System.getenv("WORKER") + " " + job + " " + attempt + "\n").getBytes());
            if (!new String(bank.getInputStream().readAllBytes()).equals("ok")) {
                throw new IOException("the bank does not answer");
            }
        }
    }

    static synchronized void work(Channel channel, long tag, Delivery delivery) throws IOException {
        if (stopping) return;
        var headers = delivery.getProperties().getHeaders();
        long attempt = headers == null ? 1 : ((Number) headers.getOrDefault("x-delivery-count", 0)).longValue() + 1;
        try {
            handle(new String(delivery.getBody()), attempt);
        } catch (IOException error) {
            channel.basicNack(tag, false, true);  // printed[1]
            return;
        }
        channel.basicAck(tag, false);
    }

    static synchronized void awaitJob() {}

    public static void main(String[] arguments) throws Exception {
        var factory = new ConnectionFactory();
        factory.setUri(System.getenv("AMQP_URL"));
        var connection = factory.newConnection();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopping = true;
            awaitJob();
            connection.abort();  // This is close() without its exceptions.
        }));
        var channel = connection.createChannel();
        channel.queueDeclare("orders", true, false, false,
            System.getenv("PRIORITIES") == null ? Map.of() : Map.of("x-max-priority", 9));
        channel.basicQos(10);  // printed[0]
        channel.basicConsume("orders", false,
            (consumer, delivery) -> work(channel, delivery.getEnvelope().getDeliveryTag(), delivery), consumer -> {});
    }
}
