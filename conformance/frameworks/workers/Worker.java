// An ordinary worker on RabbitMQ's Java client, with its automatic recovery. With THREADS, its jobs run in a pool and
// share the channel. After SIGTERM it finishes its jobs and closes its connection.
import com.rabbitmq.client.*;
import java.io.*;
import java.net.Socket;
import java.util.Map;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.concurrent.locks.ReentrantReadWriteLock;
import tarrymq.TarryMq;

public class Worker {
    static final ReadWriteLock RUNNING = new ReentrantReadWriteLock();
    static volatile boolean stopping;

    // Calls the bank, which the test plays (support/framework_rig.py).
    static void handle(String job, long attempt) throws IOException {
        try (var bank = new Socket("127.0.0.1", Integer.parseInt(System.getenv("BANK_PORT")))) {
            bank.getOutputStream().write((System.getenv("WORKER") + " " + job + " " + attempt + "\n").getBytes());
            var answer = new String(bank.getInputStream().readAllBytes());
            if (!answer.equals("ok")) {
                throw new IOException("the bank does not answer: " + answer.replace("HALF", "\ud83d"));
            }
        }
    }

    static void work(Channel channel, Delivery delivery) throws IOException {
        long tag = delivery.getEnvelope().getDeliveryTag();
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

    static void workUnlessStopping(Channel channel, Delivery delivery) {
        RUNNING.readLock().lock();
        try {
            if (!stopping) work(channel, delivery);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        } finally {
            RUNNING.readLock().unlock();
        }
    }

    public static void main(String[] arguments) throws Exception {
        var factory = new ConnectionFactory();
        factory.setUri(System.getenv("AMQP_URL"));
        var connection = factory.newConnection();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopping = true;
            RUNNING.writeLock().lock();
            RUNNING.writeLock().unlock();
            connection.abort();  // This is close() without its exceptions.
        }));
        var channel = connection.createChannel();
        channel.queueDeclare("orders", true, false, false,
            System.getenv("PRIORITIES") == null ? Map.of() : Map.of("x-max-priority", 9));
        channel.basicQos(10);  // printed[0]
        var threads = System.getenv("THREADS");
        Executor pool = threads == null ? Runnable::run : Executors.newFixedThreadPool(Integer.parseInt(threads));
        channel.basicConsume("orders", false,
            (_, delivery) -> pool.execute(() -> workUnlessStopping(channel, delivery)), _ -> {});
    }
}
